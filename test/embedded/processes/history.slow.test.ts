/** Tests whose history limits apply when the owner of a shared directory has none and only reads. */
import { cpSync, rmSync } from 'node:fs';
import * as assert from 'uvu/assert';
import type { Store } from '../../../src/client/types/store_types.ts';
import type { ConfigInput } from '../../../src/foundation/settings/config.ts';
import { open } from '../../../src/index.ts';
import { codeOf } from '../../support/outcomes.ts';
import { killAll, kvorum, reuseCommandProcess, temporaryDirectory } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';

reuseCommandProcess();

const DAY_MS = 86_400_000;
const FIRST_DRAFT = 2;
const KEEPS_ALL = { historyRevisions: 0 };

const openShared = (path: string, node: ConfigInput['node'] = {}): Promise<Store> =>
  open({ path, shared: true, config: { node, storage: { durability: 'os' } } });

/** Writes, a day ago, more revisions than the default limit keeps, and a key that has expired since. */
async function writeHistory(path: string): Promise<void> {
  const { now } = Date;
  Date.now = () => now() - DAY_MS;
  try {
    await using store = await openShared(path, KEEPS_ALL);
    await store.put('contract', 'first draft');
    for (let round = 0; round < 115; round++)
      await Promise.all(Array.from({ length: 1_000 }, (_, at) => store.put(`sensor/${at}`, 'v')));
    await store.put('session', 'ann', { ttlMs: DAY_MS / 2 });
  } finally {
    Date.now = now;
  }
}

test('drops history in a reading owner only if a guest that writes would', async () => {
  const written = temporaryDirectory();
  await writeHistory(written);
  // As release 0.8.0 leaves the directory.
  rmSync(`${written}/history.limits`);
  const asGuest =
    (node: ConfigInput['node'], work: (store: Store) => Promise<unknown>) => async (path: string) => {
      await using guest = await openShared(path, node);
      await work(guest);
    };
  const put = (store: Store) => store.put('contract', 'signed');
  const command = async (path: string) =>
    assert.is((await kvorum(['--data', path, 'put', 'a', 'b'])).status, 0);
  const guests: Record<string, (path: string) => Promise<void>> = {
    none: async () => undefined,
    reader: asGuest({}, (store) => store.txn({ then: [{ type: 'get', key: 'session' }] })),
    command,
    'keeps all': asGuest(KEEPS_ALL, put),
    'keeps a week': asGuest({ historyHours: 168 }, put),
    'keeps little': asGuest({ historyRevisions: 10 }, put),
    defaults: asGuest({}, put),
  };
  const outcomes: Record<string, string> = {};
  for (const [name, visit] of Object.entries(guests)) {
    const path = temporaryDirectory();
    cpSync(written, path, { recursive: true });
    {
      await using _owner = await openShared(path);
      await visit(path);
    }
    await using store = await openShared(path, KEEPS_ALL);
    const readAt = (revision: number) => codeOf(store.get('contract', { revision }));
    // The owner's default limit keeps revision 50,000, whatever a guest has set.
    outcomes[name] = `${await readAt(FIRST_DRAFT)}, ${await readAt(50_000)}`;
  }
  const [kept, bounded] = ['fine, fine', 'COMPACTED, fine'];
  assert.equal(outcomes, {
    none: kept,
    reader: kept,
    command: kept,
    'keeps all': kept,
    'keeps a week': kept,
    'keeps little': bounded,
    defaults: bounded,
  });
});

test.after(killAll);

test.run();
