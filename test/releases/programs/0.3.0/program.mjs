import assert from 'node:assert/strict';
import { connect, jsonCodec, open, stringCodec } from 'kvorum';
import { collection } from 'kvorum/collections';
import { KvorumKeyv } from 'kvorum/keyv';
import { KvorumLevel } from 'kvorum/level';
import { rateLimit } from 'kvorum/limiter';
import { mirror } from 'kvorum/mirror';
import { queue } from 'kvorum/queue';

const [endpoint, path] = process.argv.slice(2);
const TEXT = { keys: 'utf8', codec: stringCodec };
const HOUR_MS = 3_600_000;

async function useTransactions(store) {
  const numbers = store.withCodec(jsonCodec());
  await numbers.put('stock/tea', 5);
  await numbers.transaction(async (tx) => {
    tx.put('stock/tea', (await tx.get('stock/tea')) - 2);
    tx.put('orders/ann', await tx.count('stock/'));
  });
  assert.equal(await numbers.update('stock/tea', (stock) => stock + 10), 13);
  assert.deepEqual(await numbers.getMany(['orders/ann', 'orders/bob']), [1, undefined]);
  const { revision } = await store.txn({ then: [{ type: 'increment', key: 'stock/tea' }] });
  const unchangedSince = async (since) =>
    (await store.txn({ compare: [{ prefix: 'stock/', unchangedSince: since }], then: [] })).succeeded;
  assert.deepEqual([await unchangedSince(revision), await unchangedSince(revision - 1)], [true, false]);
}

async function useKeys(store) {
  for (const id of [10, 9]) await store.put(['users', id], 'Ada');
  const tuples = store.withTupleKeys();
  const first = await tuples.page({ prefix: ['users'], limit: 1 });
  const second = await tuples.page({ prefix: ['users'], limit: 1, cursor: first.cursor });
  assert.deepEqual([first.entries[0].key, second.entries[0].key].flat(), ['users', 9, 'users', 10]);

  const { revision } = await store.put('names/ann', 'user 7', { ifAbsent: true, ttlMs: HOUR_MS });
  const { expiresAtMs } = await store.getEntry('names/ann');
  await store.put('names/ann', 'user 8', { ifRevision: revision, keepTtl: true });
  const entry = await store.withPrefix('names/').getEntry('ann');
  assert.deepEqual([entry.value, entry.expiresAtMs], ['user 8', expiresAtMs]);
  const mail = await store.put('mail/', 'welcome', { appendRevision: true });
  assert.equal(await store.get(`mail/${String(mail.revision).padStart(16, '0')}`), 'welcome');
}

async function useWatches(store) {
  const flags = await mirror(store, 'flags/');
  const { revision } = await store.batch([
    { type: 'put', key: 'flags/dark', value: 'on' },
    { type: 'put', key: 'flags/wide', value: 'off' },
  ]);
  await flags.until(revision);
  assert.deepEqual([flags.get('flags/dark'), flags.get('flags/none')], ['on', undefined]);
  await flags.close();
  for await (const update of store.watchRevisions({ prefix: 'flags/', fromRevision: revision })) {
    if (update.type !== 'changes') continue;
    assert.deepEqual([update.revision, update.events.length], [revision, 2]);
    break;
  }
}

async function useApplicationParts(store) {
  const people = collection(store, 'members', { indexes: { email: { unique: true }, city: {} } });
  await people.ready();
  const mails = queue(store, 'mails', { maxAttempts: 3 });
  await store.transaction(async (tx) => {
    await people.in(tx).put(1, { email: 'ann@example.com', city: 'Oslo' });
    mails.in(tx).enqueue({ to: 'ann' });
  });
  assert.equal((await people.findOne('city', 'Oslo')).id, 1);
  await assert.rejects(people.put(2, { email: 'ann@example.com', city: 'Rome' }));
  const job = await mails.claim({ waitMs: 30_000 });
  assert.deepEqual([job.payload, job.attempt], [{ to: 'ann' }, 1]);
  await job.ack();

  const attempt = async () => (await rateLimit(store, ['login'], { limit: 1, windowMs: HOUR_MS })).allowed;
  assert.deepEqual([await attempt(), await attempt()], [true, false]);
}

async function useAdapters(store) {
  const db = new KvorumLevel(store.withPrefix('level/'), { valueEncoding: 'json' });
  await db.put('apples', 3);
  assert.deepEqual(await db.iterator().all(), [['apples', 3]]);
  const cache = new KvorumKeyv(store);
  await cache.set('tea', 'green');
  assert.equal(await cache.get('tea'), 'green');
}

async function useAll(store) {
  for (const use of [useTransactions, useKeys, useWatches, useApplicationParts, useAdapters])
    await use(store);
  await store.close();
}

await useAll(await connect({ endpoints: [endpoint], reads: 'spread', strict: true, ...TEXT }));
await useAll(await open({ memory: true, ...TEXT }));

const owner = await open({ path, shared: true, ...TEXT });
await useAll(await open({ path, shared: true, ...TEXT }));
assert.equal(await owner.get('stock/tea'), '14');
await owner.close();

const replica = await open({ path: `${path}-replica`, join: endpoint, ...TEXT });
await replica.put('greeting', 'hello');
assert.equal(await replica.get('greeting', { level: 'sequential' }), 'hello');
assert.equal(await replica.get('stock/tea'), '14');
await replica.close();

const { session } = await (await fetch(`http://${endpoint}/v1/sessions`, { method: 'POST' })).json();
const headers = { 'Idempotency-Key': `${session}.1` };
const write = (body) => fetch(`http://${endpoint}/v1/kv/rest/once`, { method: 'PUT', body, headers });
assert.deepEqual([(await write('1')).ok, (await write('1')).ok, (await write('2')).ok], [true, true, false]);
console.log('as it was');
