/** Runs a test on an embedded store, a cluster client and a client over NATS. Each is empty at its start. */
import type { Store } from '../../../src/client/types/store_types.ts';
import { connect, open, stringCodec } from '../../../src/index.ts';
import { startTestServer, type TestServer } from '../../api/conformance/one_server.ts';
import { NatsLab } from '../../api/nats/nats_lab.ts';
import { test } from '../../support/suite.ts';

export type TextStore = Store<string, string, string>;
type StoreTest = (title: string, run: (store: TextStore) => Promise<void>) => void;

export const LIMITS = { maxTxnOperations: 200, maxValueBytes: 64 * 1024, maxCommandBytes: 256 * 1024 };
const FORM = { keys: 'utf8', codec: stringCodec } as const;

/** @param natsBinary Without it, no test runs over NATS. */
export function testOnEveryStore(natsBinary: string | undefined): StoreTest {
  const config = { limits: LIMITS };
  const stores = new Map<string, TextStore>();
  let lab: NatsLab | undefined;
  let server: TestServer;
  test.before(async () => {
    lab = natsBinary === undefined ? undefined : await NatsLab.start(natsBinary, config);
    server = lab?.testServer ?? (await startTestServer(config));
    stores.set('embedded', await open({ memory: true, config, ...FORM }));
    stores.set('cluster', await connect({ endpoints: [server.tcp], ...FORM }));
    if (lab !== undefined)
      stores.set('NATS', await connect({ nats: { servers: [lab.nats.address] }, ...FORM }));
  });
  test.after(async () => {
    for (const store of stores.values()) await store.close();
    await (lab ?? server).stop();
  });
  return (title, run) => {
    for (const kind of ['embedded', 'cluster', ...(natsBinary === undefined ? [] : ['NATS'])])
      test(`${title} (${kind})`, async () => {
        const store = stores.get(kind)!;
        await store.deleteRange({ prefix: '' });
        await run(store);
      });
  };
}

type Entry = { readonly key: unknown; readonly value: unknown };
export const shown = (entries: readonly Entry[]): string =>
  entries.map(({ key, value }) => `${key}=${value}`).join(' ');
export const contentsOf = async (store: TextStore): Promise<string> => shown((await store.range()).entries);
export const revisionOf = async (store: TextStore): Promise<number> =>
  (await store.range({ limit: 1 })).revision;

/** Writes entries given as `a=1 b=2` in one revision. */
export const putAll = (store: TextStore, entries: string): Promise<{ readonly revision: number }> =>
  store.batch(
    entries
      .split(' ')
      .map((entry) => ({ type: 'put', key: entry.split('=')[0]!, value: entry.split('=')[1]! })),
  );

export const numbered = (at: number): string => `n/${String(at).padStart(4, '0')}`;

/** Writes the first `count` numbered keys, a multiple of 100. */
export async function putNumbered(store: TextStore, count: number): Promise<void> {
  for (let from = 0; from < count; from += 100)
    await store.batch(
      Array.from({ length: 100 }, (_, at) => ({ type: 'put', key: numbered(from + at), value: '' })),
    );
}
