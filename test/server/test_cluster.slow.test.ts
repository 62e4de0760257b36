/** Tests `startTestCluster`. */
import { createHook } from 'node:async_hooks';
import { mock } from 'node:test';
import * as assert from 'uvu/assert';
import { startTestCluster, stringCodec, type TestCluster, type TestClusterOptions } from '../../src/index.ts';
import { codeOf, rejects } from '../support/outcomes.ts';
import { RecordedLogger } from '../support/recorded_logger.ts';
import { test } from '../support/suite.ts';
import { pending, until } from '../support/waiting.ts';

const PATIENT = { timeoutMs: 30_000 };
const TEXT = { ...PATIENT, keys: 'utf8', codec: stringCodec } as const;

const scenario = (name: string, run: (cluster: TestCluster) => Promise<void>, options?: TestClusterOptions) =>
  test(name, async () => {
    const logger = new RecordedLogger();
    const cluster = await startTestCluster({ ...options, logger });
    await run(cluster).finally(() => cluster.close());
    assert.equal(logger.messagesAt('error'), []);
  });

scenario('serves every feature when the leader stops before the first call', async (cluster) => {
  const first = await cluster.leader(PATIENT);
  await cluster.stop(first);
  const store = await cluster.connect(TEXT);
  await store.put('key', 'value', { keepTtl: true });
  assert.is.not(await cluster.leader(PATIENT), first);
  await cluster.restart(first);
  assert.is(await (await cluster.connect({ ...TEXT, node: first })).get('key'), 'value');
});

scenario('names no isolated leader, whose clients fail until the partition heals', async (cluster) => {
  const old = await cluster.leader(PATIENT);
  const isolated = await cluster.connect({ ...TEXT, node: old });
  await isolated.put('key', 'old');
  cluster.partition([old]);
  assert.is.not(await cluster.leader(PATIENT), old);
  await (await cluster.connect(TEXT)).put('key', 'new');
  assert.is(await isolated.get('key', { level: 'eventual' }), 'old');
  assert.is.not(await codeOf(isolated.get('key', { timeoutMs: 300 })), 'fine');
  cluster.heal();
  assert.is(await isolated.get('key'), 'new');
});

scenario(
  'keeps the data when all nodes restart under load, in the order of the calls',
  async (cluster) => {
    const store = await cluster.connect(TEXT);
    const value = 'v'.repeat(100_000);
    const restarts: Promise<void>[] = [];
    for (let i = 1; i <= 40; i++) {
      const writes = [store.put(`key/${i}`, value), store.increment('count')];
      if (i % 13 === 0)
        for (const id of cluster.nodes)
          restarts.push(cluster.restart(id), cluster.stop(id), cluster.restart(id));
      await Promise.all(writes);
    }
    await Promise.all(restarts);
    assert.equal([await store.count('key/'), await store.increment('count')], [40, 41]);
  },
  { config: { storage: { memtableSizeBytes: 1 << 20 } } },
);

scenario(
  'has no leader without a majority of five',
  async (cluster) => {
    cluster.partition([1, 2], [3, 4]);
    await rejects(cluster.leader({ timeoutMs: 800 }), 'NO_LEADER');
    cluster.partition([1, 2]);
    assert.ok((await cluster.leader(PATIENT)) > 2);
  },
  { nodes: 5 },
);

scenario(
  'names the new leader without waiting for the request timeout of the isolated one',
  async (cluster) => {
    cluster.partition([await cluster.leader(PATIENT)]);
    let leader = 0;
    void cluster.leader(PATIENT).then((id) => {
      leader = id;
    });
    await until(() => leader > 0, 'a new leader', 30_000);
  },
  { config: { node: { requestTimeoutMs: 300_000 } } },
);

scenario('stops several nodes in one call, and fails a pending connect when it closes', async (cluster) => {
  await cluster.stop(1, 2);
  await rejects(cluster.leader({ timeoutMs: 1_000 }), 'NO_LEADER');
  const connecting = codeOf(cluster.connect({ node: 2 }));
  await cluster.close();
  assert.not(await pending(connecting));
  assert.is(await connecting, 'CLOSED');
});

test('refuses to start under fake timers', async () => {
  mock.timers.enable({ apis: ['setTimeout'] });
  const { message } = await rejects(startTestCluster(), 'UNSUPPORTED').finally(() => mock.timers.reset());
  assert.match(message, 'real timers');
});

scenario('keeps two clusters apart', async (cluster) => {
  const other = await startTestCluster({ nodes: 1 });
  await (await other.connect()).put('key', 'value');
  assert.is(await (await cluster.connect()).get('key'), undefined);
  await other.close();
});

scenario('refuses wrong nodes and options, and calls after close', async (cluster) => {
  for (const call of [
    () => cluster.stop(undefined as never),
    () => cluster.stop(Promise.resolve(1) as never),
    () => cluster.restart(0),
    () => cluster.partition(1 as never),
    () => cluster.partition([1], [4]),
    () => cluster.partition([1], [1, 2]),
    () => cluster.connect({ node: 4 }),
    () => cluster.connect({ endpoints: ['127.0.0.1:1'] } as object),
    () => startTestCluster({ nodes: 0 }),
    () => startTestCluster({ size: 5 } as object),
  ])
    await rejects(call, 'INVALID_ARGUMENT');
  for (const config of [
    { probes: { listen: '127.0.0.1:1' } },
    { nats: { servers: '127.0.0.1:1' } },
    { storage: { tree: 'rocksdb' } },
  ] as const)
    assert.match(
      (await rejects(startTestCluster({ config }), 'CONFIG_INVALID')).message,
      'needs a port or a file',
    );
  const store = await cluster.connect();
  await cluster.close();
  for (const call of [() => store.get('key'), () => cluster.restart(1), () => cluster.connect()])
    await rejects(call, 'CLOSED');
});

test('opens no socket or file, and leaves no timer, even with a lock, a watch and no majority', async () => {
  const timers: { _destroyed?: boolean }[] = [];
  const types = new Set<string>();
  const hook = createHook({
    init(_id, type, _trigger, resource) {
      types.add(type);
      if (type === 'Timeout') timers.push(resource);
    },
  }).enable();
  const cluster = await startTestCluster();
  const store = await cluster.connect(PATIENT);
  await store.lock('lock');
  const watched = store.watch({ key: 'key' })[Symbol.asyncIterator]().next();
  cluster.partition([1], [2]);
  const written = codeOf(store.put('key', 'value'));
  await cluster.restart(2);
  await cluster[Symbol.asyncDispose]();
  hook.disable();
  assert.ok(timers.length > 0);
  assert.is(timers.filter((timer) => !timer._destroyed).length, 0);
  assert.equal(
    [...types].filter((type) => /TCP|PIPE|FS|FILE|GETADDR|WORKER/.test(type)),
    [],
  );
  assert.equal([await written, (await watched).done], ['CLOSED', true]);
});

test.run();
