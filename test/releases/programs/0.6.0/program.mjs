import assert from 'node:assert/strict';
import { connect, open, startServer, startTestCluster } from 'kvorum';
import { collection } from 'kvorum/collections';
import { rateLimit } from 'kvorum/limiter';
import { queue } from 'kvorum/queue';
import { memoryNetwork, natsTransport, tcpTransport, transportConformance } from 'kvorum/transports';

const [endpoint, path] = process.argv.slice(2);
const schemaOf = (change) => ({
  '~standard': {
    version: /** @type {const} */ (1),
    vendor: 'own',
    validate: (one) => ({ value: change(one) }),
  },
});

async function useStoredSchema(store) {
  const withTotal = (line) => ({ ...line, total: line.cents * line.count });
  const lines = collection(store, 'lines', {
    schema: schemaOf(({ euros, count }) => withTotal({ cents: euros * 100, count })),
    stored: schemaOf(withTotal),
  });
  for (const id of [1, 2, 3]) await lines.put(id, { euros: 2.5, count: 1 });
  await lines.update(1, (old) => Object.assign({}, old, { count: 4 }));
  assert.deepEqual(await lines.get(1), { cents: 250, count: 4, total: 1_000 });
  assert.deepEqual(await lines.deleteMany(lines.scan({ gte: 2 })), { deleted: 2 });
}

async function tryLocksAndLimits(store) {
  const lock = await store.lock('nightly', { timeoutMs: 0 });
  await assert.rejects(store.lock('nightly', { timeoutMs: 0 }), (error) => {
    assert.deepEqual([error['code'], error['details'].reason], ['TIMEOUT', 'lockHeld']);
    return true;
  });
  await lock.release();
  const remaining = async (cost) =>
    (await rateLimit(store, 'logins', { limit: 3, windowMs: 3_600_000, cost })).remaining;
  assert.deepEqual([await remaining(0), await remaining(1), await remaining(0)], [3, 2, 2]);
}

async function enqueueWithCallOptions(store) {
  const mails = queue(store, 'mails');
  assert.equal(await mails.enqueue('a', { id: 'a', timeoutMs: 30_000 }), 'a');
  assert.deepEqual(await mails.enqueueMany([{ payload: 'b', id: 'b' }], { timeoutMs: 30_000 }), ['b']);
  await assert.rejects(mails.add('c', { id: 'c', signal: AbortSignal.abort() }));
  assert.equal(await mails.get('c'), undefined);
}

async function reclaim(store) {
  const { revision } = await store.put('ann', 'a diagnosis');
  await store.delete('ann');
  const steps = [];
  const result = await store.maintenance.reclaim({ onProgress: ({ step }) => void steps.push(step) });
  assert.deepEqual([result.complete, result.members.length, steps.at(-1)], [true, 1, 'ended']);
  assert.deepEqual(result.notReached.map(({ type }) => type).sort(), ['audit', 'backups', 'replicas']);
  await assert.rejects(store.get('ann', { revision }), { code: 'COMPACTED' });
  assert.equal((await store.maintenance.reclaim({ keepHistory: true })).complete, true);
}

async function useTestCluster() {
  const cluster = await startTestCluster({ nodes: 3 });
  const store = await cluster.connect();
  await store.increment('visits');
  const leader = await cluster.leader({ timeoutMs: 30_000 });
  await cluster.stop(leader);
  assert.notEqual(await cluster.leader({ timeoutMs: 30_000 }), leader);
  await cluster.restart(leader);
  cluster.partition([leader]);
  cluster.heal();
  const pinned = await cluster.connect({ node: leader });
  assert.equal(await pinned.increment('visits', { timeoutMs: 30_000 }), 2);
  await cluster.close();
}

async function useTransports() {
  const network = memoryNetwork();
  const config = { server: { clientListen: '127.0.0.1:0' } };
  const a = await startServer({ path: `${path}-a`, config, transport: network.transport('a') });
  const join = a.clientAddress;
  const b = await startServer({ path: `${path}-b`, config, transport: network.transport('b'), join });
  assert.deepEqual([b.peerAddress, await b.store.increment('n', { timeoutMs: 30_000 })], ['memory://b', 1]);
  await b.stop();
  await a.stop();
  assert.equal(tcpTransport('127.0.0.1:7401').address, '127.0.0.1:7401');
  assert.equal(natsTransport({ servers: ['127.0.0.1:4222'], node: 'a' }).address, 'nats://a');
  const [first] = transportConformance((node) => network.transport(`case-${node}`), { timeoutMs: 30_000 });
  await first.run();
}

const config = { storage: { memoryBytes: 128 * 2 ** 20 } };
for (const store of [await connect({ endpoints: [endpoint], strict: true }), await open({ path, config })]) {
  for (const use of [useStoredSchema, tryLocksAndLimits, enqueueWithCallOptions, reclaim]) await use(store);
  await store.close();
}
await useTestCluster();
await useTransports();
console.log('as it was');
