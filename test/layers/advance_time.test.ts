/** Tests `advanceTime` of a store in memory. */
import * as assert from 'uvu/assert';
import { open } from '../../src/index.ts';
import { collection } from '../../src/layers/collections.ts';
import { rateLimit } from '../../src/layers/limiter.ts';
import { queue } from '../../src/layers/queue.ts';
import { rejects } from '../support/outcomes.ts';
import { temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';

const HOUR_MS = 3_600_000;

test('ends keys, leases, records and windows when their time has come, and not before', async () => {
  await using store = await open({ memory: true, keys: 'utf8' });
  const users = collection(store.withPrefix('app/'), 'users', { indexes: { email: { unique: true } } });
  const allowed = async () =>
    (await rateLimit(store.withPrefix('app/'), 'ann', { limit: 1, windowMs: HOUR_MS })).allowed;
  const { id } = await store.leases.grant({ ttlMs: HOUR_MS });
  await store.put('key/leased', '', { lease: id });
  await store.put('key/timed', '', { ttlMs: HOUR_MS });
  await users.put(1, { email: 'a' }, { ttlMs: HOUR_MS });
  const events = store.watch({ prefix: 'key/' })[Symbol.asyncIterator]();
  const state = async () => [await store.count('key/'), await users.count('email', 'a'), await allowed()];
  assert.equal(await state(), [2, 1, true]);
  await store.advanceTime(HOUR_MS - 60_000);
  assert.equal(await state(), [2, 1, false]);
  await store.advanceTime(60_000);
  assert.is((await events.next()).value.type, 'delete');
  await events.return!();
  assert.equal(await state(), [0, 0, true]);
  await store.put('key/short', '', { ttlMs: 900 });
  await store.advanceTime(900);
  assert.is(await store.get('key/short'), undefined);
});

test('ends a key after exactly its TTL, however the clocks have been rounded', async () => {
  await using store = await open({ memory: true });
  for (let round = 0; round < 200; round++) {
    await store.put('key', '', { ttlMs: 900 });
    await store.advanceTime(900);
    assert.is(await store.get('key'), undefined);
  }
});

test('hands a waiting worker the delayed job, the retry and the run of a schedule', async () => {
  await using store = await open({ memory: true });
  const jobs = queue<string>(store, 'mails', { backoffMs: 600_000 });
  await jobs.enqueue('later', { delayMs: HOUR_MS });
  await jobs.schedule('daily', 'report', { everyMs: 24 * HOUR_MS });
  const after = async (ms: number) => {
    const waiting = jobs.claim({ waitMs: 5_000 });
    assert.is(await jobs.claim(), undefined);
    await store.advanceTime(ms);
    return (await waiting)!;
  };
  await (await after(HOUR_MS)).fail(new Error('once'));
  const retried = await after(HOUR_MS);
  assert.equal([retried.payload, retried.attempt], ['later', 2]);
  await retried.ack();
  assert.is((await after(24 * HOUR_MS)).payload, 'report');
});

test('refuses to advance a store on disk, a closed one, or by anything but a duration', async () => {
  await using onDisk = await open({ path: temporaryDirectory() });
  await rejects(onDisk.advanceTime(1), 'UNSUPPORTED');
  const store = await open({ memory: true });
  for (const ms of [-1, Number.NaN, '1h', undefined, 1e15])
    await rejects(store.advanceTime(ms as never), 'INVALID_ARGUMENT');
  await store.close();
  await rejects(store.advanceTime(1), 'CLOSED');
});

test('advances in one step when the wall clock lies years behind the store clock', async () => {
  await using store = await open({ memory: true });
  await store.put('key', '', { ttlMs: 5_000 });
  const { now } = Date;
  let reads = 0;
  Date.now = () => (++reads > 1_000 ? now() : now() - 1e11);
  try {
    await store.advanceTime(5_000);
    assert.ok(reads < 1_000, `the clock was read ${reads} times`);
    assert.is(await store.get('key'), undefined);
  } finally {
    Date.now = now;
  }
});

test('is ahead by only the sum of its advances once a Date that was set back is restored', async () => {
  await using store = await open({ memory: true });
  await store.put('hour', '', { ttlMs: HOUR_MS });
  await store.put('minute', '', { ttlMs: 60_000 });
  const { now } = Date;
  Date.now = () => now() - 1e11;
  try {
    for (let step = 0; step < 3; step++) await store.advanceTime(20_000);
    assert.is(await store.get('minute'), undefined);
  } finally {
    Date.now = now;
  }
  await store.advanceTime(HOUR_MS - 120_000);
  assert.ok(await store.get('hour'));
  await store.advanceTime(60_000);
  assert.is(await store.get('hour'), undefined);
});

test.run();
