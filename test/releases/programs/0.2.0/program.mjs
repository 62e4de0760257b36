import assert from 'node:assert/strict';
import { jsonCodec, open, silentLogger, stringCodec } from 'kvorum';
import { connect } from 'kvorum/client';

const [endpoint, path] = process.argv.slice(2);

async function keysOf(entries) {
  const keys = [];
  for await (const { key } of entries) keys.push(key);
  return keys;
}

async function useRanges(store) {
  for (const key of ['log/1', 'log/2', 'log/3', 'log/4']) await store.put(key, 'x');
  assert.deepEqual(await keysOf(store.scan('log/')), ['log/1', 'log/2', 'log/3', 'log/4']);
  assert.deepEqual(await keysOf(store.scan({ gt: 'log/1', lte: 'log/3', reverse: true })), [
    'log/3',
    'log/2',
  ]);
  const page = await store.range({ prefix: 'log/', limit: 1, withTotal: true });
  assert.deepEqual([page.entries[0].key, page.count, page.more], ['log/1', 4, true]);
  assert.equal((await store.deleteRange({ gte: 'log/1', lt: 'log/3' })).deleted, 2);
  assert.equal(await store.count({ prefix: 'log/', signal: AbortSignal.timeout(5_000) }), 2);
  const { succeeded } = await store.txn({
    compare: [{ key: 'log/3', version: 0, op: '>' }],
    then: [{ type: 'touch', key: 'log/3', ttlMs: 60_000 }],
  });
  assert.equal(succeeded, true);
}

async function useWatches(store) {
  const { revision } = await store.withCodec(jsonCodec()).put('seen/1', { n: 1 });
  const stop = new AbortController();
  const watch = store
    .withCodec(jsonCodec())
    .watch({ key: 'seen/1', fromRevision: revision, signal: stop.signal });
  for await (const event of watch) {
    assert.deepEqual([event.type, event.key, event.value], ['put', 'seen/1', { n: 1 }]);
    stop.abort();
  }
  const election = store.withCodec(stringCodec).election('scheduler');
  const leadership = await election.campaign('10.0.0.7', { ttlMs: 15_000 });
  for await (const leader of election.observe()) {
    assert.equal(leader.value, '10.0.0.7');
    break;
  }
  await leadership.resign();
}

async function useAll(store) {
  await useRanges(store);
  await useWatches(store);
  assert.deepEqual([await store.increment('visits'), await store.increment('visits', { by: -3 })], [1, -2]);
  await store.auth.addRole('app');
  await store.auth.grantAction('app', 'quotas');
  assert.deepEqual((await store.auth.role('app')).actions, ['quotas']);
  await store.maintenance.setQuota('app/', { maxKeys: 100 });
  assert.equal((await store.maintenance.quotas())[0].maxKeys, 100);
  await assert.rejects(store.put('late', 'x', { signal: AbortSignal.abort() }), { code: 'CANCELLED' });
}

async function useRest() {
  const url = `http://${endpoint}/v1/kv/rest/colour`;
  assert.equal((await fetch(url, { method: 'PUT', body: 'blue' })).ok, true);
  assert.equal((await fetch(url, { method: 'DELETE' })).ok, true);
  assert.equal((await fetch(url)).status, 404);
}

await useAll(await connect({ endpoints: [endpoint], keys: 'utf8' }));
await useRest();
await useAll((await open({ memory: true })).withTextKeys());
const config = { storage: { durability: 'os', memtableSizeBytes: 8 * 1024 * 1024 } };
await useAll(await open({ path, keys: 'utf8', logger: silentLogger, config }));
// The stores stay open: the program ends all the same.
console.log('as it was');
