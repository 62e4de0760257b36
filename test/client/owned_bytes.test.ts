/**
 * Tests that callers own their bytes. Every input is overwritten right after its call, and every result as
 * soon as it is checked, so any sharing shows in a later check.
 */
import * as assert from 'uvu/assert';
import { connect, open, type Store } from '../../src/index.ts';
import { startTestServer } from '../api/conformance/one_server.ts';
import { temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';

/** Returns the text of every byte array in a result, and overwrites each. */
function consume(result: unknown): string[] {
  if (result instanceof Uint8Array) {
    const text = Buffer.from(result).toString();
    result.fill(0x23);
    return [text];
  }
  return typeof result === 'object' && result !== null ? Object.values(result).flatMap(consume) : [];
}

/** Calls with byte arrays that are overwritten as soon as the call returns. */
function lend<T>(call: (bytes: (text: string) => Uint8Array) => T): T {
  const lent: Uint8Array[] = [];
  const result = call((text) => lent[lent.push(Buffer.from(text)) - 1]!);
  consume(lent);
  return result;
}

const firstOf = async (stream: AsyncIterable<unknown>): Promise<unknown> => {
  for await (const item of stream) return item;
  return undefined;
};

async function checkWritesAndReads(store: Store, size: number): Promise<void> {
  const [old, next] = ['o'.repeat(size), 'n'.repeat(size)];
  await lend((b) => store.put(b('k'), b(old)));
  await lend((b) => store.batch([{ type: 'put', key: b('batch'), value: b(old) }]));
  await lend((b) => store.put(b('timed'), b(old), { signal: new AbortController().signal }));
  const get = { type: 'get', key: 'k' } as const;
  const { results } = await lend((b) =>
    store.txn({
      compare: [{ key: b('k'), value: b(old) }],
      then: [get, get, { type: 'put', key: b('k'), value: b(next), prevKv: true }, get],
    }),
  );
  assert.equal(consume(results), ['k', old, 'k', old, 'k', old, 'k', next]);
  const reads = lend((b) => [
    store.getEntry(b('k')),
    store.getEntry(b('k'), { level: 'sequential' }),
    firstOf(store.scan({ prefix: b('k') })),
  ]);
  for (const read of reads) assert.equal(consume(await read), ['k', next]);
  assert.equal(consume(await Promise.all(['batch', 'timed'].map((key) => store.get(key)))), [old, old]);
  await lend((b) => store.increment(b(`sum${size}`)));
  assert.equal(consume(await store.get(`sum${size}`)), ['1']);
}

async function checkEvents(store: Store): Promise<void> {
  const { revision } = await store.put('e', 'old');
  const watches = [0, revision + 1, revision + 1].map((fromRevision) =>
    lend((b) => store.watch({ key: b('e'), prevKv: true, fromRevision })),
  );
  const live = watches.map(firstOf);
  await store.count();
  const put = await store.txn({ then: [{ type: 'put', key: 'e', value: 'new', prevKv: true }] });
  assert.equal(consume(put), ['e', 'old']);
  for (const event of live) assert.equal(consume(await event), ['e', 'new', 'e', 'old']);
  const deletion = firstOf(store.watch({ key: 'e', prevKv: true }));
  await store.count();
  assert.equal(consume(await store.txn({ then: [{ type: 'delete', key: 'e', prevKv: true }] })), [
    'e',
    'new',
  ]);
  assert.equal(consume(await deletion), ['e', 'e', 'new']);
  const seen: string[] = [];
  for await (const event of store.watch({ key: 'e', prevKv: true, fromRevision: revision + 1 })) {
    seen.push(...consume(event));
    if (event.type === 'delete') break;
  }
  assert.equal(seen, ['e', 'new', 'e', 'old', 'e', 'e', 'new']);
}

async function checkElection(store: Store): Promise<void> {
  const election = lend((b) => store.election(b('office')));
  const leadership = await lend((b) => election.campaign(b('ada')));
  const [key] = consume(leadership.key);
  assert.ok((await store.txn({ compare: [leadership.held], then: [] })).succeeded);
  const leaders = election.observe()[Symbol.asyncIterator]();
  assert.equal(consume((await leaders.next()).value), [key, 'ada']);
  await lend((b) => leadership.proclaim(b('grace')));
  assert.equal(consume((await leaders.next()).value), [key, 'grace']);
  await leaders.return?.();
  await leadership.resign();
}

/** Enough keys for several pages of every kind of scan. */
const PAGED_KEYS = Array.from({ length: 2_100 }, (_, i) => `p/${1_000 + i}`);

async function checkPages(store: Store): Promise<void> {
  await store.batch(PAGED_KEYS.map((key) => ({ type: 'put', key, value: '' })));
  const scan = lend((b) => store.scan({ prefix: b('p/'), reverse: true, keysOnly: true }));
  const keys: string[] = [];
  for await (const entry of scan) keys.push(...consume(entry));
  assert.equal(keys.reverse(), PAGED_KEYS);
}

async function checkAll(store: Store): Promise<void> {
  for (const size of [3, 300_000]) await checkWritesAndReads(store, size);
  assert.is(await lend((b) => store.count({ key: b('k') })), 1);
  for (const check of [checkEvents, checkElection, checkPages]) await check(store);
}

for (const durability of ['fsync', 'os'] as const) {
  test(`an embedded store shares no buffers with its callers (${durability})`, async () => {
    await using store = await open({ path: temporaryDirectory(), config: { storage: { durability } } });
    await checkAll(store);
  });
}

test('a remote client shares no buffers with its callers', async () => {
  const server = await startTestServer();
  const store = await connect({ endpoints: [server.tcp], timeoutMs: 30_000 });
  await checkAll(store).finally(() => store.close().then(server.stop));
});

test('reads from SSTables and reader threads return unshared buffers', async () => {
  const path = temporaryDirectory();
  const writer = await open({ path });
  await writer.batch(PAGED_KEYS.map((key) => ({ type: 'put', key, value: key })));
  await writer.maintenance.compact((await writer.put('k', 'v')).revision, { physical: true });
  await writer.close();
  await using store = await open({ path, readers: 1 });
  for (let round = 0; round < 2; round++) {
    const reads = [1, 2].flatMap(() => [
      store.getEntry('k'),
      store.range({ key: 'k' }),
      firstOf(store.scan('k')),
    ]);
    for (const read of reads) assert.equal(consume(await read), ['k', 'v']);
    assert.equal(consume(await store.getMany(['k', 'k'])), ['v', 'v']);
  }
  const source = `${consume}
    export default async (reader) => {
      const keys = [];
      for (const { key } of reader.scan({ prefix: 'p/', reverse: true })) keys.push(...consume(key));
      const value = Buffer.from('w');
      const written = reader.put('fresh', value);
      consume(value);
      await written;
      const reads = ['k', 'fresh'].flatMap((key) =>
        [1, 2].flatMap(() => [reader.getEntry(key), reader.snapshot().getEntry(key), reader.store.getEntry(key)]));
      return [keys.reverse(), [...new Set((await Promise.all(reads)).map((entry) => consume(entry).join()))]];
    };`;
  const found = await store.readers[0]!.run(new URL(`data:text/javascript,${encodeURIComponent(source)}`));
  assert.equal(found, [PAGED_KEYS, ['k,v', 'fresh,w']]);
});

test('a batch stores every value when the codec reuses its buffer', async () => {
  const shared = new Uint8Array(1);
  const codec = { encode: (value: number) => shared.fill(value), decode: (bytes: Uint8Array) => bytes[0]! };
  await using store = await open({ memory: true, codec });
  await store.batch([1, 2].map((value) => ({ type: 'put', key: `k${value}`, value })));
  assert.equal(await store.getMany(['k1', 'k2']), [1, 2]);
});

test.run();
