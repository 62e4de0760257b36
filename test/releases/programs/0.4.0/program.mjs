import assert from 'node:assert/strict';
import { connect, open, richCodec } from 'kvorum';
import { collection } from 'kvorum/collections';
import { KvorumKeyv } from 'kvorum/keyv';
import { queue } from 'kvorum/queue';

const [endpoint, path] = process.argv.slice(2);
const HOUR_MS = 3_600_000;
const WAIT = { waitMs: 30_000 };
const RICH = {
  at: new Date(5),
  sum: 2n ** 70n,
  tags: new Set(['a']),
  sizes: new Map([[1, Uint8Array.of(2)]]),
};
const idsOf = ({ entries }) => entries.map(({ id }) => id);

async function useRichValues(store) {
  const rich = store.withCodec(richCodec());
  await rich.put('rich', RICH);
  assert.deepEqual(await rich.get('rich'), RICH);
  const events = collection(store, 'events', { codec: richCodec(), indexes: { at: {}, tags: {} } });
  await events.put(1, RICH);
  assert.deepEqual(idsOf(await events.findRange('at', { lt: new Date(6) })), [1]);
  assert.deepEqual((await events.findOne('tags', 'a')).value, RICH);
}

async function useCompoundIndexes(store) {
  const users = collection(store, 'users', { indexes: { place: { fields: ['city', 'age'], unique: true } } });
  await users.ready();
  await users.put(['shop', 1], { city: 'Oslo', age: 31 });
  await users.put(['shop', 2], { city: 'Oslo', age: 17 }, { ifAbsent: true });
  await assert.rejects(users.put(['bank', 1], { city: 'Oslo', age: 17 }), { code: 'UNIQUE_VIOLATION' });
  assert.deepEqual(idsOf(await users.findRange('place', { prefix: ['Oslo'], lt: 18 })), [['shop', 2]]);
  assert.deepEqual([await users.count('place', 'Oslo'), await users.count({ prefix: ['bank'] })], [2, 0]);

  const { revision } = await users.getEntry(['shop', 2]);
  const birthday = () => users.migrate((user) => ({ ...user, age: user.age + 1 }), { name: 'birthday' });
  assert.equal((await birthday()).changed, 2);
  await birthday();
  assert.equal((await users.get(['shop', 2])).age, 18);
  for await (const { id, value, previous } of users.watch({ fromRevision: revision + 1 })) {
    assert.deepEqual([id, previous.age, value.age], [['shop', 1], 31, 32]);
    break;
  }
}

async function useMarks(store) {
  const newer = collection(store, 'names', { indexes: { lower: { by: ({ name }) => name.toLowerCase() } } });
  await newer.ready();
  // A writer without the function marks its record.
  await collection(store, 'names').put(1, { name: 'ANN' });
  assert.deepEqual(idsOf(await newer.find('lower', 'ann')), [1]);
}

async function useJobs(store) {
  const mails = queue(store, 'mails', { codec: richCodec() });
  await mails.enqueueMany([
    { payload: 'later', id: 'later', delayMs: HOUR_MS },
    { payload: 'plain', id: 'plain' },
    { payload: RICH, id: 'urgent', priority: 5, rememberMs: HOUR_MS },
  ]);
  const urgent = await mails.claim(WAIT);
  assert.deepEqual([urgent.id, urgent.payload], ['urgent', RICH]);
  await store.transaction((tx) => mails.in(tx).ack(urgent));
  await assert.rejects(urgent.extend(1_000), { code: 'JOB_LOST' });
  await mails.enqueue('again', { id: 'urgent' });
  await (await mails.claim(WAIT)).fail(new Error('no address'), { retry: false });
  const states = ['urgent', 'plain', 'later'].map(async (id) => (await mails.get(id))?.state);
  assert.deepEqual(await Promise.all(states), [undefined, 'dead', 'delayed']);
  await mails.pause();
  assert.equal(await mails.isPaused(), true);
}

async function useSchedules(store) {
  const reports = queue(store, 'reports');
  await reports.schedule('yearly', 'all', { cron: '0 7 29 2 *', timeZone: 'Europe/Berlin' });
  await reports.schedule('often', 'some', { everyMs: 100 });
  const run = await reports.claim(WAIT);
  assert.match(`${run.id} ${run.payload}`, /^often@\d+ some$/);
  await reports.unschedule('often');
  await run.ack();
  assert.deepEqual(
    (await reports.schedules()).map(({ name }) => name),
    ['yearly'],
  );
}

/** Needs feature level 3. */
async function useQueueAtItsQuota(store) {
  const full = queue(store, 'full');
  await full.enqueue('first');
  await store.maintenance.setQuota(['queue', 'full'], { maxBytes: 1 });
  while ((await store.maintenance.quotas()).some(({ counted }) => !counted)) await store.count();
  await assert.rejects(full.enqueue('second'), { code: 'QUOTA_EXCEEDED' });
  await (await full.claim(WAIT)).ack();
}

for (const store of [await connect({ endpoints: [endpoint], strict: true }), await open({ path })]) {
  for (const use of [useRichValues, useCompoundIndexes, useMarks, useJobs, useSchedules, useQueueAtItsQuota])
    await use(store);
  await store.close();
}

const opening = open({ memory: true });
const cache = new KvorumKeyv(opening);
await cache.set('tea', 'green', HOUR_MS);
assert.equal(await cache.get('tea'), 'green');
const memory = await opening;
await memory.advanceTime(2 * HOUR_MS);
assert.equal(await cache.get('tea'), undefined);
await memory.close();

const post = (route, body) => fetch(`http://${endpoint}/v1/queues/rest/${route}`, { method: 'POST', body });
await post('jobs?id=welcome', '{"to":"ann"}');
const [job] = (await (await post('claims?wait=10s')).json()).jobs;
assert.deepEqual([job.id, job.payload], ['welcome', { to: 'ann' }]);
assert.equal((await post(`jobs/welcome/ack?fence=${job.fence}`)).ok, true);
console.log('as it was');
