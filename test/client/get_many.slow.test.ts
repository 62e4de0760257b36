/** Tests `getMany` through a cluster client: its requests, its results, and that each key counts as a get. */
import * as assert from 'uvu/assert';
import { KvError } from '../../src/foundation/errors.ts';
import { connect, startServer } from '../../src/index.ts';
import { collection } from '../../src/layers/collections.ts';
import type { ServiceCall } from '../../src/service/pipeline.ts';
import { FrameReader, OPCODE } from '../../src/wire/client/client_frames.ts';
import { freePorts } from '../support/free_ports.ts';
import { codeOf } from '../support/outcomes.ts';
import { temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { TcpProxy } from '../support/tcp_proxy.ts';

let onGet = (_key: string): void => undefined;
const begin = ({ operation, request }: ServiceCall): void => {
  if (operation === 'get') onGet(Buffer.from((request as { key: Uint8Array }).key.subarray(1)).toString());
};
const clientListen = `127.0.0.1:${(await freePorts(1))[0]}`;
const proxy = await TcpProxy.start(clientListen);
const server = await startServer({
  path: temporaryDirectory(),
  config: {
    server: { clientListen, clientAdvertise: proxy.address, peerListen: '127.0.0.1:0' },
    storage: { durability: 'os' },
  },
  middleware: [{ begin }],
});
await server.whenLed(10_000);
let readRequests = 0;
const frames = new FrameReader(2 ** 26);
proxy.toServer = (chunk) => {
  frames.push(chunk);
  while (frames.next()) if (frames.opcode === OPCODE.GET || frames.opcode === OPCODE.GET_MANY) readRequests++;
  return true;
};
const store = await connect({ endpoints: [proxy.address], timeoutMs: 30_000 });
const keysOf = (count: number, prefix = 'k'): string[] =>
  Array.from({ length: count }, (_, at) => prefix + at);
const texts = (values: readonly (Uint8Array | undefined)[]) => values.map((value) => value && String(value));
await store.batch(keysOf(1_000).map((key) => ({ type: 'put', key, value: key })));

test.before.each(() => {
  onGet = () => undefined;
});
test.after(async () => {
  await store.close();
  await proxy.close();
  await server.stop();
});

async function requestsOf(work: () => Promise<unknown>): Promise<number> {
  readRequests = 0;
  await work();
  return readRequests;
}

test('sends one request for up to 1,024 keys, and answers in their order', async () => {
  for (const [count, requests] of [
    [0, 0],
    [2, 1],
    [1_024, 1],
    [2_500, 3],
  ] as const) {
    const keys = keysOf(count).reverse();
    const expected = keys.map((key) => (Number(key.slice(1)) < 1_000 ? key : undefined));
    assert.is(
      await requestsOf(async () => assert.equal(texts(await store.getMany(keys)), expected)),
      requests,
    );
  }
  assert.equal(texts(await store.getMany(['k1', 'none', 'k1'])), ['k1', undefined, 'k1']);
});

test('sends one request in a transaction and for a collection', async () => {
  const inTransaction = () =>
    store.transaction(async (tx) => {
      tx.put('k1', 'own');
      tx.delete('k2');
      assert.equal(texts(await tx.getMany(keysOf(300))).slice(0, 4), ['k0', 'own', undefined, 'k3']);
      for (const key of ['k1', 'k2']) tx.put(key, key);
    });
  assert.is(await requestsOf(inTransaction), 1);
  const users = collection<{ name: string }>(store, 'users');
  await users.put(7, { name: 'Ann' });
  const found = async () => assert.equal(await users.getMany([6, 7]), [undefined, { name: 'Ann' }]);
  assert.is(await requestsOf(found), 1);
});

test("reads a collection's batch of records in a few requests", async () => {
  const towns = collection<{ land: string; size: number }>(store, 'towns', { indexes: { land: {} } });
  await towns.putMany(Array.from({ length: 150 }, (_, id) => ({ id, value: { land: 'no', size: id } })));
  const find = async () => assert.is((await towns.find('land', 'no', { limit: 150 })).entries.length, 150);
  const migrate = () => towns.migrate((town) => ({ ...town, size: town.size + 1 }));
  for (const work of [find, migrate, () => towns.clear({ gte: 1 })]) {
    const requests = await requestsOf(work);
    assert.ok(requests < 20, `${requests} requests`);
  }
  assert.equal(await towns.getMany([0, 1]), [{ land: 'no', size: 1 }, undefined]);
});

test('runs a transaction again when a key of its getMany has changed', async () => {
  const seen: unknown[] = [];
  await store.transaction(async (tx) => {
    if (seen.push(texts(await tx.getMany(['k5', 'fresh']))[1]) === 1) await server.store.put('fresh', 'new');
    tx.put('done', '');
  });
  assert.equal(seen, [undefined, 'new']);
});

test('returns large values and long keys whole, and all from one revision while they change', async () => {
  const keys = keysOf(40, 'x'.repeat(5_000));
  const write = (round: number) =>
    store.batch(keys.map((key, at) => ({ type: 'put', key, value: Buffer.alloc(at * 3_000 + 1, round) })));
  await write(0);
  for (let round = 1; round < 6; round++) {
    const [values] = await Promise.all([store.getMany(keys), write(round)]);
    const mark = values[0]![0]!;
    assert.ok(values.every((value, at) => Buffer.alloc(at * 3_000 + 1, mark).equals(value!)));
  }
});

test('hides a key that has expired', async () => {
  await store.put('brief', 'x', { ttlMs: 1 });
  const { expiresAtMs = 0 } = (await store.getEntry('brief', { level: 'eventual' })) ?? {};
  while (Date.now() <= expiresAtMs + 5) await store.get('k0');
  assert.equal(texts(await store.getMany(['k0', 'brief', 'k3'])), ['k0', undefined, 'k3']);
});

test('shows each key to middleware, and fails if that refuses one', async () => {
  const seen: string[] = [];
  onGet = (key) => void seen.push(key);
  await store.getMany(keysOf(5));
  assert.equal(seen, keysOf(5));
  onGet = (key) => {
    if (key === 'k3') throw new KvError('PERMISSION_DENIED', 'not this one');
  };
  assert.is(await codeOf(store.getMany(keysOf(5))), 'PERMISSION_DENIED');
});

test('reads no key twice when a later one is refused for a while', async () => {
  const served: string[] = [];
  let refusals = 2;
  onGet = (key) => {
    if (key === 'k3' && refusals-- > 0) throw new KvError('OVERLOADED', 'later');
    served.push(key);
  };
  assert.equal(texts(await store.getMany(keysOf(6))), keysOf(6));
  assert.equal(served, keysOf(6));
});

test.run();
