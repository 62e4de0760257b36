/** Tests `kvorum du` against a server and a data directory. */
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { open } from '../../src/index.ts';
import { collection } from '../../src/layers/collections.ts';
import { log } from '../../src/layers/log.ts';
import { queue } from '../../src/layers/queue.ts';
import { startTestServer } from '../api/conformance/one_server.ts';
import { killAll, kvorum, reuseCommandProcess, temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';

reuseCommandProcess();

interface Usage {
  readonly bytes: number;
  readonly keys: number;
  readonly items: readonly { kind: string; key: string; bytes: number; keys: number }[];
  readonly others: { readonly bytes: number; readonly keys: number };
}

async function du(...args: string[]): Promise<Usage> {
  const { status, stdout, stderr } = await kvorum(['du', '--json', ...args]);
  assert.is(status, 0, stderr);
  return JSON.parse(stdout);
}
const namesOf = ({ items }: Usage): string[] => items.map(({ kind, key }) => `${kind} ${key}`);

test('lists collections, queues, logs, folders and keys by size when keys are tuples', async () => {
  await using server = await startTestServer();
  const store = server.embedded();
  const text = (length: number): string => 'x'.repeat(length);
  await collection(store, 'log', { indexes: { n: {} } }).put(1, { n: 1, text: text(9_000) });
  await queue(store, 'mail').enqueue(text(7_000));
  await log(store, 'events', { keepMs: 600_000 }).append(text(5_000));
  await collection(store.withPrefix(['tenant', 7]), 'users').put(1, text(3_000));
  for (const part of ['a', 'z', 5]) await store.put(['log', part], text(500));
  await store.put(['alone'], '');
  const at = ['--endpoints', server.tcp];
  const all = await du(...at, '--tuple');
  assert.equal(namesOf(all), [
    'collection ["collection", "log"]',
    'queue ["queue", "mail"]',
    'log ["log", "events"]',
    'folder ["tenant"]',
    'folder ["log"]',
    'key ["alone"]',
  ]);
  assert.equal([all.keys, all.others], [await store.count(), { bytes: 0, keys: 0 }]);
  const below = async (prefix: string): Promise<string[]> => namesOf(await du(...at, '--tuple', prefix));
  assert.equal(await below('["tenant", 7]'), ['collection ["tenant", 7, "collection", "users"]']);
  assert.equal(await below('["collection"]'), ['collection ["collection", "log"]']);
  assert.is((await below('["collection", "log"]'))[0], 'folder ["collection", "log", "record"]');
  const { stdout } = await kvorum([...at, 'du', '["queue"]']);
  assert.match(stdout, /^size +keys +kind +name\n[\d.]+ KiB +\d+ +queue +\["queue", "mail"\]\n.* total\n$/);
});

test('counts keys and values exactly, and sums the rows beyond the limit, when it reads a directory', async () => {
  const path = join(temporaryDirectory(), 'data');
  {
    await using store = await open({ path });
    const puts = Array.from({ length: 90 }, (_, n) => [`a/${n + 10}`, 'x'.repeat((n * 7) % 90)] as const);
    await store.batch(puts.map(([key, value]) => ({ type: 'put', key, value })));
    for (const key of ['b:1', 'b:2']) await store.put(key, 'replaced');
    for (const key of ['b:1', 'b:2']) await store.put(key, 'v');
  }
  assert.equal(await du('--data', path, '--limit', '1'), {
    bytes: 4_373,
    keys: 92,
    items: [{ kind: 'folder', key: 'a/', bytes: 4_365, keys: 90 }],
    others: { bytes: 8, keys: 2 },
  });
  const { items } = await du('--data', path, 'a/', '--limit', '3');
  assert.equal(
    items.map(({ bytes }) => bytes),
    [93, 92, 91],
  );
  assert.equal(namesOf(await du('--data', path, 'b', '--delimiter', ':')), ['folder b:']);
  assert.is((await du('--data', path, 'nothing')).keys, 0);
  for (const flags of [
    ['--limit', '0'],
    ['--delimiter', ''],
  ])
    assert.match((await kvorum(['du', '--data', path, ...flags])).stderr, flags[0]!);
});

test.after(killAll);
test.run();
