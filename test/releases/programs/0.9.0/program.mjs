import assert from 'node:assert/strict';
import { writeFile } from 'node:fs/promises';
import { connect, jsonCodec, open, restoreSnapshot, richCodec, startServer, stringCodec } from 'kvorum';
import { collection } from 'kvorum/collections';
import { log } from 'kvorum/log';
import { queue } from 'kvorum/queue';

const [endpoint, path] = process.argv.slice(2);
const DAY = new Date('2026-03-29T01:30:00Z');

async function useValues(store) {
  await store.put('bytes', Uint8Array.of(104, 105));
  assert.equal(await new Response(await store.get('bytes')).text(), 'hi');
  const json = store.withCodec(jsonCodec());
  await json.put('user', { name: 'Ann', note: null }, { ttlMs: 60_000 });
  await json.update('user', (user) => ({ ...user, visits: 1 }));
  assert.deepEqual(await json.get('user'), { name: 'Ann', note: null, visits: 1 });
  const rich = store.withCodec(richCodec());
  await rich.put('order', { at: DAY });
  assert.deepEqual(await rich.get('order'), { at: DAY });
}

async function useLayers(store) {
  const users = collection(store, 'users', { indexes: { email: { unique: true } } });
  await users.put(1, { email: 'ann@example.com' });
  assert.deepEqual(await users.get(1, { level: 'sequential' }), { email: 'ann@example.com' });
  await assert.rejects(users.put(2, { email: 'ann@example.com' }), { code: 'UNIQUE_VIOLATION' });
  const mails = queue(store, 'mails');
  await mails.enqueue({ to: 'ann' }, { id: 'welcome' });
  await (await mails.claim({ waitMs: 30_000 })).fail(new Error('no address'), { retry: false });
}

async function useGroups(store) {
  const hooks = queue(store, 'hooks');
  await hooks.setRules({ keepDoneMs: 60_000, groupRate: { limit: 100, windowMs: 1_000 } });
  for (const id of ['opened', 'closed']) await hooks.enqueue(id, { id, group: 'acme' });
  const seen = [];
  const worker = hooks.work(
    async (job) => {
      await job.progress(50);
      return seen.push(job.payload);
    },
    { concurrency: 2 },
  );
  const ended = await hooks.wait('closed', { timeoutMs: 30_000 });
  assert.equal(ended.state === 'done' && ended.result, 2);
  assert.deepEqual([seen, (await hooks.getDone('opened')).result], [['opened', 'closed'], 1]);
  await worker.close();
}

async function useLog(store) {
  const orders = log(store, 'orders', { keepMs: 60_000 });
  await orders.append({ cents: 5 });
  await store.transaction(async (tx) => {
    await orders.in(tx).append({ cents: 7 });
    await tx.add('revenue', { by: 12 });
  });
  const [first, second] = await orders.read();
  assert.deepEqual(await orders.read({ after: first.position }), [second]);
  assert.deepEqual([second.value, await store.increment('revenue')], [{ cents: 7 }, 13]);
  assert.equal(await orders.lag('billing'), 2);
}

async function readWithoutWriting() {
  const store = await open({ path, readOnly: true, codec: stringCodec });
  assert.equal(await store.get('bytes'), 'hi');
  await assert.rejects(store.put('bytes', 'ho'), { code: 'PERMISSION_DENIED' });
  await store.close();
}

async function restore() {
  const store = await open({ path });
  await writeFile(`${path}.snapshot`, (await store.snapshot()).chunks);
  await store.close();
  await restoreSnapshot({ file: `${path}.snapshot`, path: `${path}-restored` });
  const restored = await open({ path: `${path}-restored`, codec: stringCodec });
  assert.equal(await restored.get('bytes'), 'hi');
  await restored.close();
}

async function joinAndLeave() {
  const config = { server: { clientListen: '127.0.0.1:0', peerListen: '127.0.0.1:0' } };
  const member = { config, join: [endpoint], learner: true, codec: stringCodec };
  const leaving = await startServer({ path: `${path}-leaving`, ...member });
  assert.equal(await leaving.store.get('bytes'), 'hi');
  assert.deepEqual(
    (await leaving.members()).map(({ role }) => role),
    ['voter', 'learner'],
  );
  await leaving.leave();
  const staying = await startServer({ path: `${path}-staying`, ...member });
  await staying.close();
}

for (const store of [await connect({ endpoints: [endpoint], wait: false }), await open({ path })]) {
  for (const use of [useValues, useLayers, useGroups, useLog]) await use(store);
  await store.close();
}
for (const use of [readWithoutWriting, restore, joinAndLeave]) await use();
console.log('as it was');
