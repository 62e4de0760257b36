import assert from 'node:assert/strict';
import { connect, open, startServer } from 'kvorum';
import { collection } from 'kvorum/collections';

const [endpoint, path] = process.argv.slice(2);

async function passLeases(store) {
  const lease = await store.leases.grant({ ttlMs: 60_000 });
  await store.put('instances/1', 'up', { lease });
  const kept = await store.leases.keepAlive(lease);
  await store.put('instances/2', 'up', { lease: kept });
  assert.equal(await store.count({ prefix: 'instances/' }), 2);
  await store.leases.revoke(kept);
  assert.equal(await store.count({ prefix: 'instances/' }), 0);
}

async function writeInOrder(store) {
  const texts = store.withTextKeys();
  await Promise.all([
    texts.put('job', 'new', { ifAbsent: true }),
    texts.update('job', async () => 'running'),
    texts.put('job', 'done'),
  ]);
  assert.equal(Buffer.from(await texts.get('job')).toString(), 'done');
}

async function removeConsumedField(store) {
  await collection(store, 'users').put(1, { isAdmin: true, note: 'unknown to the schema' });
  const validate = ({ isAdmin, role }) => ({ value: { role: isAdmin ? 'admin' : role } });
  const schema = { '~standard': { version: /** @type {const} */ (1), vendor: 'own', validate } };
  const users = collection(store, 'users', { stored: schema });
  await users.update(1, (old) => old);
  assert.deepEqual(await users.get(1), { role: 'admin', note: 'unknown to the schema' });
}

async function useMembers() {
  const config = {
    server: { clientListen: '127.0.0.1:0', peerListen: '127.0.0.1:0' },
    membership: { bootstrapWaitMs: 0 },
    node: { requestTimeoutMs: '30s' },
  };
  const first = await startServer({ path: `${path}-first`, config });
  await first.whenLed();
  await first[Symbol.asyncDispose]();
  const learner = await startServer({ path: `${path}-learner`, config, join: [endpoint], learner: true });
  assert.equal(await learner.store.increment('starts'), 1);
  await learner[Symbol.asyncDispose]();
}

const config = { storage: { memoryBytes: '128MiB' }, node: { requestTimeoutMs: '30s' } };
for (const store of [await connect({ endpoints: [endpoint], strict: true }), await open({ path, config })]) {
  for (const use of [passLeases, writeInOrder, removeConsumedField]) await use(store);
  await store.close();
}
await useMembers();
console.log('as it was');
