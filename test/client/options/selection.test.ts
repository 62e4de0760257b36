/** Tests that scan, range, count, watch and deleteRange select the same keys, and refuse contradictions. */
import * as assert from 'uvu/assert';
import type { KeySelection, ScanOptions } from '../../../src/client/types/store_types.ts';
import { open } from '../../../src/index.ts';
import { rejects } from '../../support/outcomes.ts';
import { test } from '../../support/suite.ts';
import { fill, itemsOf, LEASE } from './world.ts';

const keysOf = (entries: readonly { readonly key: string }[]): string =>
  entries.map(({ key }) => key).join(' ');

async function filled() {
  const store = await open({ memory: true, keys: 'utf8' });
  await fill(store);
  return store;
}

/** Properties that a spread does not copy. */
const inherited = <T extends object>(options: T): T => Object.create(options);

const SELECTIONS: readonly [KeySelection, string][] = [
  [{ key: 'p/1' }, 'p/1'],
  [{ key: 'p/1', end: 'p/3' }, 'p/1 p/2'],
  [{ prefix: 'p/', gt: 'p/1' }, 'p/2 p/3'],
  [{ start: 'b', lte: 'p/1' }, 'leased p/1'],
  [inherited({ gte: 'p/3', lt: 'z' }), 'p/3'],
  [Object.defineProperty({ end: 'p/2' }, 'start', { get: () => 'p/' }), 'p/1'],
];

test('every call selects the same keys when given the same range options', async () => {
  for (const [selection, keys] of SELECTIONS) {
    await using store = await filled();
    const count = keys.split(' ').length;
    assert.is(keysOf(await itemsOf(store.scan(selection))), keys);
    const { entries, revision } = await store.range(selection);
    assert.is(keysOf(entries), keys);
    assert.is(await store.count(selection), count);
    const before = (await store.range()).entries;
    assert.is((await store.deleteRange(selection)).deleted, count);
    const left = keysOf((await store.range()).entries).split(' ');
    assert.is(keysOf(before.filter(({ key }) => !left.includes(key))), keys);
    await store.batch(before.map(({ key }) => ({ type: 'put', key, value: 'again' })));
    const watched = Object.assign(Object.create(selection), { fromRevision: revision + 2 });
    assert.is(keysOf(await itemsOf(store.watch(watched), count)), keys);
  }
});

test('scan, range and count accept a prefix, with or without options', async () => {
  await using store = await filled();
  assert.is(keysOf(await itemsOf(store.scan('p/', { limit: 2, reverse: true }))), 'p/3 p/2');
  assert.is(keysOf((await store.range('p/', { limit: 2, reverse: true })).entries), 'p/3 p/2');
  assert.is(keysOf((await store.range(Buffer.from('p/'))).entries), 'p/1 p/2 p/3');
  assert.is(await store.count('p/'), 3);
  assert.is(await store.count('p/', { minModRevision: 5 }), 2);
  assert.is(await store.count({ prefix: 'p/', reverse: false } as ScanOptions), 3);
});

test('a scan applies filters before its limit, across many pages', async () => {
  await using store = await open({ memory: true, keys: 'utf8' });
  const keyOf = (at: number): string => String(at).padStart(4, '0');
  for (let from = 0; from < 2_500; from += 100)
    await store.batch(
      Array.from({ length: 100 }, (_, at) => ({ type: 'put', key: keyOf(from + at), value: '' })),
    );
  const { revision } = await store.batch(
    [5, 1_500, 2_400, 2_401].map((at) => ({ type: 'put', key: keyOf(at), value: '' })),
  );
  for (const [options, keys] of [
    [{ minModRevision: revision, limit: 3 }, '0005 1500 2400'],
    [{ minModRevision: revision, maxCreateRevision: 20, sortOrder: 'descend' }, '1500 0005'],
  ] as const) {
    assert.is(keysOf(await itemsOf(store.scan(options))), keys);
    assert.is(keysOf((await store.range(options)).entries), keys);
  }
  assert.is(await store.count({ maxModRevision: revision - 1 }), 2_496);
});

test('a put with a lease keeps options inherited from a prototype', async () => {
  await using store = await filled();
  await store.put('a', '2', inherited({ lease: LEASE }));
  assert.is((await store.getEntry('a'))?.lease, LEASE);
});

test('takes an instance as options, and refuses its unknown getter without calling it', async () => {
  class Paging {
    readonly limit = 1;
    count(): number {
      return this.limit;
    }
  }
  class Request extends Paging {
    get socketOfApplication(): never {
      throw new Error('not connected');
    }
  }
  await using store = await filled();
  assert.is(keysOf((await store.range(new Paging())).entries), 'a');
  await rejects(store.range(new Request()), 'INVALID_ARGUMENT');
});

test('grants a permission on a key range, and revokes it in the form that is listed', async () => {
  await using store = await filled();
  const { auth } = store;
  await auth.addRole('r');
  for (const keys of [{ key: 'a', end: 'c' }, { key: 'k' }, { start: 'x' }, { prefix: '' }])
    await auth.grant('r', 'read', keys);
  const { grants } = await auth.role('r');
  assert.ok(grants.some(({ key, end }) => `${Buffer.from(key)}-${Buffer.from(end ?? [])}` === 'a-c'));
  await rejects(auth.revoke('r', { key: 'k', permission: 'write' }), 'PERMISSION_NOT_GRANTED');
  for (const grant of grants) await auth.revoke('r', grant);
  assert.equal((await auth.role('r')).grants, []);
});

type TextStore = Awaited<ReturnType<typeof filled>>;
const wrong = <T>(value: unknown): T => value as T;
const comparing = (store: TextStore, one: object) => store.txn({ compare: [wrong(one)], then: [] });

const CONTRADICTIONS: readonly [(store: TextStore) => unknown, says: string][] = [
  [(s) => s.deleteRange({ key: 'a', prefix: 'p/' }), 'remove key or prefix'],
  [(s) => s.range({ key: 'a', end: '\0' }), 'the range from key to end is empty'],
  [(s) => s.range({ reverse: true, sortOrder: 'ascend' }), 'contradicts'],
  [(s) => s.count('p/', wrong({ prefix: 'a' })), 'the prefix is given twice'],
  [(s) => itemsOf(s.scan('a', wrong('z'))), 'got a string'],
  [(s) => itemsOf(s.scan({ reverse: wrong<boolean>('false') })), 'reverse of scan is "false"'],
  [(s) => itemsOf(s.watch(wrong('p/'))), 'watch takes an object with key, prefix'],
  [(s) => s.put('a', 'v', wrong({ NX: true })), 'put has no option NX: use ifAbsent'],
  [(s) => s.put('a', 'v', wrong({ XX: true })), 'for a conditional write, use txn with compare'],
  [(s) => s.batch(wrong({ type: 'delete', key: 'a' })), 'batch takes an array'],
  [(s) => s.batch([wrong(null)]), 'unknown operation'],
  [(s) => comparing(s, { key: 'a', exists: true, op: '!=' }), 'exists takes no op'],
  [(s) => s.lock('l', { lease: wrong(LEASE) }), 'the result of leases.keepAlive'],
  [
    async (s) => s.lock('l', { lease: await s.leases.keepAlive(LEASE), ttlMs: 5_000 }),
    'remove ttlMs or lease',
  ],
  [(s) => s.auth.grant('r', 'read', wrong({})), "use { prefix: '' } for all keys"],
  [(s) => s.auth.grant('r', wrong('all'), { key: 'a' }), 'allowed: read, write, readwrite'],
  [
    (s) => s.maintenance.changeAlarm(wrong('disarm'), { type: 'nospace', member: 1 }),
    'allowed: raise, clear',
  ],
];

test('rejects conflicting options and option values of the wrong type', async () => {
  await using store = await filled();
  const { revision } = await store.range();
  for (const [call, says] of CONTRADICTIONS)
    assert.match((await rejects(() => call(store), 'INVALID_ARGUMENT')).message, says);
  assert.is((await store.range()).revision, revision);
});

test.run();
