import assert from 'node:assert/strict';
import { connect, jsonCodec, open, richCodec } from 'kvorum';
import { collection } from 'kvorum/collections';
import { queue } from 'kvorum/queue';

const [endpoint, path] = process.argv.slice(2);
const HOUR_MS = 3_600_000;
const WAIT = { waitMs: 30_000 };
const idsOf = ({ entries }) => entries.map(({ id }) => id);

async function useManyRecords(store) {
  const seats = collection(store, 'seats', { indexes: { hall: {} } });
  const halls = ['north', 'northwest', 'south', 'west'];
  assert.deepEqual(await seats.putMany(halls.map((hall, id) => ({ id, value: { hall } }))), { written: 4 });
  assert.deepEqual(await seats.getMany([2, 9]), [{ hall: 'south' }, undefined]);
  assert.deepEqual(idsOf(await seats.findRange('hall', { startsWith: 'north' })), [0, 1]);
  assert.equal(await seats.count('hall', { anyOf: ['west', 'south', 'east'] }), 2);
  assert.deepEqual(idsOf(await seats.list({ gt: 0, lte: 2 })), [1, 2]);
  const scanned = [];
  for await (const { id } of seats.scan('hall', { gte: 's' }, { reverse: true })) scanned.push(id);
  assert.deepEqual(scanned, [3, 2]);
  assert.deepEqual(await seats.deleteMany([0, 9]), { deleted: 1 });
  await collection(store, 'shelves').putMany([{ id: ['oslo', 1], value: { item: 'tea' } }]);
}

async function useSchemaIssues(store) {
  const issues = [{ path: ['hall'], message: 'is closed' }];
  const validate = (value) => (value.hall === 'west' ? { issues } : { value });
  const seats = collection(store, 'seats', {
    schema: { '~standard': { version: 1, vendor: 'own', validate } },
  });
  await assert.rejects(seats.put(7, { hall: 'west' }), { code: 'SCHEMA_VIOLATION', issues });
  assert.match(JSON.stringify(await seats.check({ schema: true })), /is closed/);
}

async function useRules(store) {
  await queue(store, 'mails').setRules({ maxAttempts: 1, backoffMs: HOUR_MS });
  const mails = queue(store, 'mails');
  assert.deepEqual(await mails.rules(), { maxAttempts: 1, backoffMs: HOUR_MS });
  await mails.enqueue('a', { id: 'stored' });
  await mails.enqueue('b', { id: 'own', maxAttempts: 2 });
  for (let i = 0; i < 2; i++) await (await mails.claim(WAIT)).fail(new Error('no address'));
  const [stored, own] = [await mails.get('stored'), await mails.get('own')];
  assert.deepEqual([stored.state, own.state, own.error], ['dead', 'delayed', 'no address']);
  assert.equal(await mails.runNow('own'), true);
  await (await mails.claim(WAIT)).ack();
}

async function useOutcomes(store) {
  const syncs = queue(store, 'syncs');
  const add = async (payload, options) => (await syncs.add(payload, { id: 'one', ...options })).outcome;
  assert.deepEqual(
    [await add(1), await add(2), await add(3, { replace: true })],
    ['added', 'kept', 'replaced'],
  );
  const job = await syncs.claim(WAIT);
  assert.deepEqual([job.payload, await add(4, { runAgain: true })], [3, 'next']);
  await job.ack();
  assert.equal((await syncs.get('one')).payload, 4);
  await store.transaction((tx) => syncs.in(tx).cancel('one'));
  assert.equal(await syncs.get('one'), undefined);
}

async function useLastEnd(store) {
  const reports = queue(store, 'reports');
  await reports.schedule('sales', 'all', { everyMs: 100 });
  await (await reports.claim(WAIT)).fail(new Error('no paper'), { retry: false });
  const [{ lastEnd }] = await reports.schedules();
  assert.deepEqual([lastEnd.outcome, lastEnd.error], ['dead', 'no paper']);
}

async function useValues(store) {
  const rich = store.withCodec(richCodec());
  await rich.put('rich', { at: new Date(5), n: 1 });
  await store.withCodec(jsonCodec()).update('rich', (old) => ({ ...old, n: 2 }));
  assert.deepEqual(await rich.get('rich'), { at: new Date(5), n: 2 });
  const large = 'in a value table, '.repeat(100);
  await store.maintenance.compact((await rich.put('large', large)).revision, { physical: true });
  assert.equal(await rich.get('large'), large);
}

const config = { storage: { minSeparatedBytes: 256 } };
for (const store of [await connect({ endpoints: [endpoint], strict: true }), await open({ path, config })]) {
  for (const use of [useManyRecords, useSchemaIssues, useRules, useOutcomes, useLastEnd, useValues])
    await use(store);
  await store.close();
}

// Needs feature level 4.
const guarded = await open({ path });
await guarded.auth.addUser('root', undefined);
await guarded.auth.grantRole('root', 'root');
await guarded.auth.enable();
await guarded.auth.rotate();
await guarded.close();

const get = async (route) => (await fetch(`http://${endpoint}/v1/${route}`)).json();
assert.deepEqual(await get('queues/mails/rules'), { maxAttempts: 1, backoffMs: HOUR_MS });
assert.equal((await get('queues/reports/schedules?limit=1')).schedules[0].lastEnd.outcome, 'dead');
console.log('as it was');
