/** Tests what surrounds the order of writes: waits, nested calls, changed arguments and `close`. */
import * as assert from 'uvu/assert';
import { internalsOf } from '../../src/client/internals.ts';
import { storedKeyOf } from '../../src/client/requests/key_range.ts';
import { nameOf } from '../../src/foundation/encoding/byte_views.ts';
import { open, richCodec, startTestCluster } from '../../src/index.ts';
import { kvorumDriver } from '../../src/layers/adapters/unstorage.ts';
import { collectionKeyOf } from '../../src/layers/collections/keys.ts';
import { Loader } from '../../src/layers/collections/loader.ts';
import { collection } from '../../src/layers/collections.ts';
import { queue } from '../../src/layers/queue.ts';
import { rejects } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { turns } from '../support/waiting.ts';
import { everywhere, type JsonStore } from './write_order_lab.ts';

const docsOf = (store: JsonStore) => collection<{ n: number }>(store, 'docs', { indexes: { n: {} } });
const recordName = (store: JsonStore, id: string) =>
  nameOf(storedKeyOf(['collection', 'docs', 'record', id], internalsOf(store).limits));
const plusOne = (old: { n: number } | undefined) => ({ n: (old?.n ?? 0) + 1 });

everywhere(
  'skips a call that fails, is aborted or times out behind one without a function',
  async (store) => {
    const docs = docsOf(store);
    const controller = new AbortController();
    const first = internalsOf(store).core.order.run({ keys: [recordName(store, 'a')] }, {}, () =>
      turns(1).then(() => late),
    );
    const late = rejects(docs.putMany([{ id: 'a', value: { n: 20 } }], { timeoutMs: 5 }), 'TIMEOUT');
    const put = docs.put('a', { n: 1 });
    const aborted = rejects(docs.put('a', { n: 30 }, { signal: controller.signal }), 'CANCELLED');
    const refused = rejects(docs.put('a', { n: 40 }, { ifAbsent: true }), 'CONDITION_FAILED');
    const last = docs.update('a', plusOne);
    controller.abort();
    await Promise.all([first, late, put, aborted, refused, last]);
    assert.equal(
      [(await late).details?.['done'], (await aborted).maybeApplied, await last],
      [0, false, { n: 2 }],
    );
  },
);

everywhere('ends when a migration or a stream writes its own records', async (store) => {
  const docs = docsOf(store);
  await docs.put('a', { n: 1 });
  let runs = 0;
  await docs.migrate(async (old: { n: number }) => {
    if (runs++ === 0) await store.transaction(() => docs.update('a', plusOne));
    return old;
  });
  async function* writing() {
    yield { id: 'd', value: await docs.put('d', { n: 1 }) };
    yield { id: 'd', value: plusOne(await docs.put('d', { n: 2 })) };
  }
  await docs.putMany(writing());
  assert.equal(await docs.getMany(['a', 'd']), [{ n: 2 }, { n: 3 }]);
});

everywhere('writes the arguments as they were at the call', async (store) => {
  const validate = (value: unknown) => turns(1).then(() => ({ value }));
  const schema = { '~standard': { version: 1, vendor: 'test', validate } } as const;
  const docs = collection(store, 'docs', { schema, codec: richCodec() }).withIds<[string, number]>();
  const fresh = () => ({ list: [1], at: new Date(1), tags: new Set(['a']), bytes: Uint8Array.of(1) });
  const [value, options, bytes] = [fresh(), { ttlMs: undefined as number | undefined }, Buffer.from('old')];
  const id: [string, number] = ['a', 1];
  const list = [{ id: ['a', 2] as [string, number], value }];
  const [early, late] = [kvorumDriver(Promise.resolve(store)), kvorumDriver(store, { base: 'late' })];
  const calls = [
    docs.delete(id),
    docs.put(id, value, options),
    docs.putMany(list, options),
    store.put(id, 1),
    store.update(id, (old) => Number(old) + 1),
    early.setItemRaw('a', bytes),
    late.setItemRaw('a', bytes),
  ];
  [id[1], list.pop()!.id[1], options.ttlMs, value.list[0], value.bytes[0]] = [7, 7, 60_000, 7, 7];
  value.at.setTime(7);
  value.tags.clear();
  bytes.fill(0);
  await Promise.all(calls);
  for (const n of [1, 2]) {
    const entry = await docs.getEntry(['a', n]);
    assert.equal([entry?.value, entry?.expiresAtMs], [fresh(), undefined]);
  }
  assert.equal(
    [await store.get(['a', 1]), await early.getItem('a'), await late.getItem('a')],
    [2, 'old', 'old'],
  );
});

everywhere('finishes pending writes and refuses new ones when it closes', async (store, reopen) => {
  const [docs, jobs, items] = [docsOf(store), queue(store, 'jobs'), kvorumDriver(store)];
  const old = collection(store, 'old');
  await Promise.all([docs.ready(), old.put('a', 1)]);
  const calls = [1, 2, 3].flatMap((n) => [
    old.clear(),
    docs.delete('a'),
    docs.putMany([{ id: 'a', value: { n } }]),
    docs.update('a', plusOne),
    jobs.cancel('a'),
    jobs.enqueue(n, { id: 'a', replace: true, delayMs: 60_000 }),
    items.setItem('a', `${n}`),
  ]);
  const closing = store.close();
  const refused = [
    docs.delete('b'),
    jobs.enqueue(1),
    jobs.claim(),
    store.put('b', 1),
    store.transaction(() => 1),
  ];
  await Promise.all([...calls, closing, ...refused.map((call) => rejects(call, 'CLOSED'))]);
  const again = await reopen();
  assert.equal(await docsOf(again).get('a'), { n: 4 });
  assert.is((await queue(again, 'jobs').get('a'))?.payload, 3);
  assert.is(await collection(again, 'old').count(), 0);
  assert.is(await kvorumDriver(again).getItem('a'), '3');
});

test('gives up pending writes when it closes without a cluster', async () => {
  await using cluster = await startTestCluster({ nodes: 1 });
  const store = await cluster.connect({ timeoutMs: 600_000 });
  await cluster.stop(await cluster.leader());
  const calls = [1, 2, 3].map((n) => rejects(collection(store, 'docs').put('a', n), 'CLOSED'));
  await Promise.all([...calls, store.close()]);
});

test('runs each of 10,000 overlapping updates once', async () => {
  const store = await open({ memory: true });
  const docs = collection<number>(store, 'docs');
  let runs = 0;
  await Promise.all(Array.from({ length: 10_000 }, () => docs.update('a', () => ++runs)));
  const last = await docs.get('a');
  await store.close();
  assert.equal([runs, last], [10_000, 10_000]);
});

everywhere('keeps the order of calls before and after a promised store opens', async (store) => {
  const promised = Promise.resolve(store);
  const items = kvorumDriver(promised);
  await Promise.all([items.setItem('a', 'first'), promised.then(() => items.setItem('a', 'last'))]);
  assert.is(await items.getItem('a'), 'last');
});

everywhere('keeps the later row of an import when it retries a refused one', async (store) => {
  const docs = collection(store, 'docs', { indexes: { n: { unique: true } } });
  await docs.put('b', { n: 1 });
  const { core, limits } = internalsOf(store);
  const row = (id: string, n: number) => {
    const key = storedKeyOf(['collection', 'docs', 'record', id], limits);
    return { place: collectionKeyOf(key)!, key, value: Buffer.from(JSON.stringify({ n })) };
  };
  const loader = new Loader(core);
  await loader.load([row('a', 1), row('a', 2), row('b', 3)]);
  await loader.finish();
  assert.equal([await docs.get('a'), loader.refused], [{ n: 2 }, 1]);
});

everywhere('adds no job after its signal or its timeout', async (store) => {
  const jobs = queue(store, 'jobs');
  const signal = AbortSignal.abort();
  for (const options of [{}, { delayMs: 1 }, { id: 'a' }, { id: 'a', replace: true }]) {
    await rejects(jobs.enqueue(1, { ...options, signal }), 'CANCELLED');
    await rejects(jobs.add(1, { ...options, signal }), 'CANCELLED');
    await rejects(jobs.enqueueMany([{ payload: 1, ...options }], { signal }), 'CANCELLED');
  }
  await Promise.all([jobs.cancel('a'), rejects(jobs.enqueue(1, { id: 'a', timeoutMs: 0 }), 'TIMEOUT')]);
  await jobs.enqueue(1, { timeoutMs: 30_000, signal: new AbortController().signal });
  assert.equal(await jobs.length(), { ready: 1, delayed: 0, active: 0, dead: 0 });
});

everywhere('deletes the records of a scan', async (store) => {
  const docs = docsOf(store);
  await docs.putMany([1, 2, 2].map((n, id) => ({ id, value: { n } })));
  assert.equal([await docs.deleteMany(docs.scan('n', 2)), await docs.count()], [{ deleted: 2 }, 1]);
});

everywhere('takes an entry of schedules as options', async (store) => {
  const jobs = queue(store, 'jobs');
  await jobs.schedule('s', 1, { cron: '0 0 29 2 *', priority: 3 });
  const entry = (await jobs.schedules())[0]!;
  const { name, payload: _, ...rest } = { ...entry, lastRunMs: 1, overdueMs: 1, lastEnd: {} };
  for (const options of [entry, rest]) await jobs.schedule(name, 2, options);
  assert.equal(await jobs.schedules(), [{ ...entry, payload: 2 }]);
});

test.run();
