// Tests of an application, for Jest and Vitest under jsdom. `kvorum`, `collections` and `queues` are loaded.
const { connect, jsonCodec, open, richCodec, startServer, startTestCluster, stringCodec } = kvorum;

test('stores bytes, text and objects', async () => {
  const store = await open({ memory: true, keys: 'tuple' });
  await store.put(['own', Uint8Array.of(1)], Uint8Array.of(2));
  await store.put(['node', Buffer.from([1])], Buffer.from([3]));
  await store.put(Buffer.from('key'), 'text');
  expect([...(await store.get(['own', Buffer.from([1])]))]).toEqual([2]);
  expect([...(await store.get(['node', Uint8Array.of(1)]))]).toEqual([3]);
  expect(await store.count(Buffer.from('k'))).toBe(1);
  const rich = { at: new Date(5), tags: new Set(['a']) };
  for (const [codec, value] of [
    [stringCodec, 'grüß'],
    [jsonCodec(), { name: 'Ada' }],
    [richCodec(), rich],
  ]) {
    await store.withCodec(codec).put('value', value);
    expect(await store.withCodec(codec).get('value')).toEqual(value);
  }
  await store.close();
});

test('runs a transaction, a watch, a lock, a collection and a queue', async () => {
  const store = await open({ memory: true, codec: jsonCodec() });
  const controller = new AbortController();
  const watch = store.watch({ prefix: 'n', signal: controller.signal });
  await store.transaction(async (tx) => tx.put('n', ((await tx.get('n')) ?? 0) + 1));
  for await (const { value } of watch) {
    expect(value).toBe(1);
    break;
  }
  await (await store.lock('lock')).release();
  const users = collections.collection(store, 'users', { indexes: { name: { unique: true } } });
  await users.put(1, { name: 'Ann' });
  expect(await users.get(1)).toEqual({ name: 'Ann' });
  const mails = queues.queue(store, 'mails');
  await mails.enqueue({ to: 'ann' }, { runAt: new Date() });
  let worker;
  const job = await new Promise((resolve) => {
    worker = mails.work(resolve);
  });
  expect(job.payload).toEqual({ to: 'ann' });
  await worker.close();
  await store.close();
});

test('keeps tables on disk, with a backup', async () => {
  const config = { storage: { memtableSizeBytes: 1 << 20, durability: 'os' } };
  const writer = await open({ path: 'data', shared: true, config, backup: { to: 'archive' } });
  for (let i = 0; i < 24; i++) await writer.put(`k${i}`, new Uint8Array(65_536).fill(i));
  await writer.close();
  const store = await open({ path: 'data' });
  expect((await store.get('k7'))[0]).toBe(7);
  await store.close();
});

test('runs a cluster for tests', async () => {
  const cluster = await startTestCluster();
  expect(await (await cluster.connect()).increment('visits')).toBe(1);
  await cluster.close();
});

test('serves a client that logs in', async () => {
  const config = { server: { clientListen: '127.0.0.1:0', peerListen: '127.0.0.1:0' } };
  const server = await startServer({ path: 'node', config });
  await server.store.auth.addUser('root', 'secret');
  await server.store.auth.grantRole('root', 'root');
  await server.store.auth.enable();
  const client = await connect({ endpoints: [server.clientAddress], user: 'root', password: 'secret' });
  expect(await client.increment('visits')).toBe(1);
  await client.close();
  await server.stop();
});
