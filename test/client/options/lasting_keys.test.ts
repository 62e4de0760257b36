/** Tests that no write gives a key an endless life, or deletes to the end of the store, by accident. */
import * as assert from 'uvu/assert';
import { jsonCodec, open } from '../../../src/index.ts';
import { KvorumKeyv } from '../../../src/layers/adapters/keyv.ts';
import { collection } from '../../../src/layers/collections.ts';
import { queue } from '../../../src/layers/queue.ts';
import { rejects } from '../../support/outcomes.ts';
import { test } from '../../support/suite.ts';

const YEAR_MS = 365 * 86_400_000;
const TIMESTAMP_MS = Date.UTC(2027, 0, 5, 12, 0, 1);
const openStore = () => open({ memory: true, keys: 'utf8', codec: jsonCodec() });
type Store = Awaited<ReturnType<typeof openStore>>;
type Write = (store: Store, options: { ttlMs: number }) => unknown;

const PUT = { type: 'put', key: 'a', value: 2 } as const;
const PUTS: Readonly<Record<string, Write>> = {
  put: (s, options) => s.put('a', 2, options),
  batch: (s, options) => s.batch([{ ...options, ...PUT }]),
  txn: (s, options) => s.txn({ then: [{ ...options, ...PUT }] }),
  'a put in a transaction': (s, options) => s.transaction((tx) => tx.put('a', 2, options)),
  "a collection's put": (s, options) => collection(s, 'c').put(1, {}, options),
  putMany: (s, options) => collection(s, 'c').putMany([{ id: 1, value: {} }], options),
};
const WRITES: Readonly<Record<string, Write>> = {
  ...PUTS,
  update: (s, options) => s.update('a', () => 2, options),
  increment: (s, options) => s.increment('a', options),
  'an increment in a txn': (s, options) => s.txn({ then: [{ type: 'increment', key: 'a', ...options }] }),
  'an update in a transaction': (s, options) => s.transaction((tx) => tx.update('a', () => 2, options)),
};
const DURATIONS: Readonly<Record<string, Write>> = {
  ...WRITES,
  touch: (s, options) => s.touch('a', options),
  'leases.grant': (s, options) => s.leases.grant(options),
  lock: (s, options) => s.lock('l', options),
  "a job's delay": (s, { ttlMs }) => queue(s, 'q').enqueue(1, { delayMs: ttlMs }),
  Keyv: (s, { ttlMs }) => new KvorumKeyv(s).set('a', 'v', ttlMs),
};

async function assertRefused(write: (store: Store) => unknown, says: string): Promise<void> {
  await using store = await openStore();
  const { revision } = await store.put('a', 1, { ttlMs: 60_000 });
  assert.match((await rejects(() => write(store), 'INVALID_ARGUMENT')).message, says);
  assert.is((await store.range()).revision, revision);
}

for (const [name, write] of Object.entries(WRITES))
  test(`${name} refuses a TTL of 0`, () => assertRefused((s) => write(s, { ttlMs: 0 }), 'from 1'));

for (const [name, write] of Object.entries(DURATIONS))
  test(`${name} refuses a timestamp as a duration`, () =>
    assertRefused((s) => write(s, { ttlMs: TIMESTAMP_MS }), 'subtract the current time'));

for (const [name, write] of Object.entries(PUTS))
  test(`${name} refuses a spread entry whose expiry it would drop`, () =>
    assertRefused(async (s) => write(s, { ...(await s.getEntry('a')) } as never), 'pass ttlMs'));

test('takes a spread entry that expires when the call says what becomes of the expiry', async () => {
  await using store = await openStore();
  await store.put('a', 1, { ttlMs: 60_000 });
  const entry = (await store.getEntry('a'))!;
  const expiryAfter = async (write: Promise<unknown>) => {
    await write;
    return (await store.getEntry('a'))!.expiresAtMs;
  };
  const put = (more: object) => store.batch([{ type: 'put', ...entry, ...more }]);
  assert.is(await expiryAfter(put({ keepTtl: true })), entry.expiresAtMs);
  assert.is(await expiryAfter(store.increment('a', { ...entry } as never)), entry.expiresAtMs);
  assert.ok((await expiryAfter(put({ ttlMs: 600_000 })))! > entry.expiresAtMs! + 500_000);
  assert.is(await expiryAfter(put({ expiresAtMs: undefined })), undefined);
});

test('takes whole years as a TTL, and removes an expiry when touch gets 0', async () => {
  await using store = await openStore();
  await store.put('a', 1, { ttlMs: 60 * YEAR_MS });
  assert.ok((await store.getEntry('a'))!.expiresAtMs! > Date.now() + 59 * YEAR_MS);
  await store.touch('a', { ttlMs: 0 });
  assert.is((await store.getEntry('a'))!.expiresAtMs, undefined);
});

const UNSET = [
  { gte: 'a', lt: undefined },
  { start: 'a', end: undefined },
  { gt: undefined, lte: 'z' },
  { prefix: undefined, lt: 'z' },
  { key: undefined, end: 'z' },
];

test('refuses to delete a range when a bound is undefined', async () => {
  for (const range of UNSET) {
    const says = `${Object.entries(range).find(([, bound]) => bound === undefined)![0]} is undefined`;
    await assertRefused((s) => s.deleteRange(range), says);
    await assertRefused((s) => s.txn({ then: [{ type: 'deleteRange', ...range }] }), says);
    await assertRefused((s) => s.transaction((tx) => tx.deleteRange(range)), says);
  }
});

test('refuses to grant a range when a bound is undefined', async () => {
  await using store = await openStore();
  await store.auth.addRole('r');
  await rejects(store.auth.grant('r', 'read', { start: 'a', end: undefined }), 'INVALID_ARGUMENT');
  assert.equal((await store.auth.role('r')).grants, []);
});

test('deletes one key when only its end is undefined', async () => {
  await using store = await openStore();
  await store.batch([PUT, { ...PUT, key: 'b' }]);
  assert.is((await store.deleteRange({ key: 'a', end: undefined })).deleted, 1);
});

test.run();
