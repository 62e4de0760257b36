/** Tests what a replica's reads see, where they are served, and the layers on top of a replica. */
import * as assert from 'uvu/assert';
import { jsonCodec } from '../../../src/client/codecs.ts';
import { internalsOf } from '../../../src/client/internals.ts';
import { collection } from '../../../src/layers/collections.ts';
import { log } from '../../../src/layers/log.ts';
import { mirror } from '../../../src/layers/mirror.ts';
import { queue } from '../../../src/layers/queue.ts';
import { codeOf, codeOfSync, rejects } from '../../support/outcomes.ts';
import { test } from '../../support/suite.ts';
import { pending, until } from '../../support/waiting.ts';
import { READER, SEQUENTIAL, scenario } from './site.ts';

async function whileWallClockIsAhead(byMs: number, run: () => Promise<unknown>): Promise<void> {
  const { now } = Date;
  Date.now = () => now() + byMs;
  await run().finally(() => {
    Date.now = now;
  });
}

const READS = ['get', 'scan', 'range', 'rangePage', 'watch'];

scenario('appends to a log, and tells from its copy what the leader has trimmed', async (site) => {
  const replica = await site.replica();
  const events = log<number>(replica.withCodec(jsonCodec()), 'events', { keepMs: 600_000, maxEntries: 1 });
  const [first, second] = await Promise.all([0, 1, 2].map((value) => events.append(value)));
  await until(async () => (await events.read()).length === 1, 'the trimming');
  assert.equal(
    [await codeOf(events.read({ after: first })), (await events.read({ after: second })).length],
    ['COMPACTED', 1],
  );
});

scenario('shows an own write at every level and in reader threads once it has returned', async (site) => {
  const replica = await site.replica({ readers: 1 });
  const thread = replica.readers[0]!;
  for (let i = 0; i < 10; i++) {
    for (const level of ['eventual', 'sequential', 'linearizable'] as const) {
      await replica.put('k', `${level} ${i}`);
      assert.is(await replica.get('k', { level }), `${level} ${i}`);
    }
    await replica.put('k', `main ${i}`);
    assert.is(await thread.run(READER, ['get', 'k']), `main ${i}`);
    assert.is(await thread.run(READER, ['put', 'k', `thread ${i}`]), `thread ${i}`);
    assert.equal(await replica.getMany(['k', 'none'], SEQUENTIAL), [`thread ${i}`, undefined]);
  }
});

scenario(
  'holds back every sequential read until the copy has a revision that the store has seen',
  async (site) => {
    const replica = await site.replica({ readers: 1 });
    await replica.readers[0]!.run(READER, ['get', 'k']);
    site.proxy.freeze();
    // As a call that the nodes answer does, such as `leases.timeToLive`.
    internalsOf(replica).core.observeRevision((await site.direct.put('k', 'new')).revision);
    const reads = Promise.all([
      replica.get('k', SEQUENTIAL),
      replica.getEntry('k', SEQUENTIAL).then((entry) => entry?.value),
      replica.getMany(['k'], SEQUENTIAL).then(([value]) => value),
    ]);
    assert.is(await replica.get('k', { level: 'eventual' }), undefined);
    site.proxy.thaw();
    assert.equal(await reads, ['new', 'new', 'new']);
  },
);

scenario('serves reads, scans, watches and threads without a read on the node', async (site) => {
  await site.direct.put('a/1', 'one');
  const replica = await site.replica({ readers: 1 });
  const events = replica.watch({ prefix: 'a/' })[Symbol.asyncIterator]();
  const next = events.next();
  const { revision } = await site.direct.put('a/2', 'two');
  assert.is((await next).value.value, 'two');
  await events.return?.();
  assert.is(await replica.get('a/2', { revision: revision - 1 }), undefined);
  await rejects(replica.get('a/2', { revision: revision + 9 }), 'FUTURE_REVISION');

  site.proxy.freeze();
  assert.is(await replica.get('a/1', SEQUENTIAL), 'one');
  assert.is((await replica.getEntry('a/2', { level: 'eventual' }))?.modRevision, revision);
  assert.is((await replica.range({ prefix: 'a/', ...SEQUENTIAL })).entries.length, 2);
  const scanned = [];
  for await (const { value } of replica.scan({ prefix: 'a/', ...SEQUENTIAL })) scanned.push(value);
  assert.equal(scanned, ['one', 'two']);
  assert.equal(await replica.readers[0]!.run(READER, ['scan', 'a/']), scanned);
  assert.is(await replica.readers[0]!.run(READER, ['store.get', 'a/1', SEQUENTIAL]), 'one');
  assert.is(site.count(...READS), 0);
});

scenario('sends reads by time to the node, also from a reader thread', async (site) => {
  const replica = await site.replica({ readers: 1 });
  await replica.put('k', 'old');
  const atTimeMs = Date.now() + 1_100;
  await until(() => Date.now() > atTimeMs + 100);
  await replica.put('k', 'new');
  assert.is(await replica.get('k', { atTimeMs }), 'old');
  assert.is((await replica.range({ prefix: 'k', atTimeMs })).entries[0]?.value, 'old');
  assert.is(await replica.readers[0]!.run(READER, ['store.scan', 'k', { atTimeMs }]), 'old');
  assert.is(site.count(...READS), 3);
});

scenario("sees others' writes in linearizable reads, which share their round trips", async (site) => {
  const replica = await site.replica({ readers: 1 });
  const thread = replica.readers[0]!;
  await thread.run(READER, ['get', 'k']);
  const reads = [
    () => replica.get('k'),
    async () => (await replica.getMany(['k']))[0],
    async () => (await replica.range({ prefix: 'k' })).entries[0]?.value,
    () => thread.run(READER, ['store.get', 'k']),
  ];
  for (let i = 0; i < 40; i++) {
    await site.direct.put('k', `${i}`);
    assert.is(await reads[i % reads.length]!(), `${i}`);
  }
  const before = site.count('readIndex');
  await site.direct.put('k', 'last');
  const values = await Promise.all(Array.from({ length: 500 }, () => replica.get('k')));
  assert.equal([...new Set(values)], ['last']);
  const requests = site.count('readIndex') - before;
  assert.ok(requests >= 1 && requests <= 3, `${requests} round trips`);
  assert.is(site.count(...READS), 0);
});

scenario('fails with STALE when cut off, in threads and mirrors too, and then recovers', async (site) => {
  await site.direct.put('k', 'old');
  const replica = await site.replica({ readers: 1, maxStaleMs: 400, joinAs: { timeoutMs: 1_000 } });
  const unbounded = await site.replica({ memory: true, maxStaleMs: Number.POSITIVE_INFINITY });
  const thread = replica.readers[0]!;
  await using flags = await mirror(unbounded, 'k', { maxStaleMs: 400 });
  site.proxy.freeze();
  await site.direct.put('k', 'new');
  await until(async () => (await codeOf(thread.run(READER, ['get', 'k']))) === 'STALE');
  assert.match((await rejects(replica.get('k', SEQUENTIAL), 'STALE')).message, 'maxStaleMs is 400');
  await rejects(replica.range({ prefix: 'k', level: 'eventual', timeoutMs: 5_000 }), 'STALE');
  await rejects(unbounded.get('k', { timeoutMs: 100 }), 'TIMEOUT');
  assert.is(await unbounded.get('k', SEQUENTIAL), 'old');
  assert.is(
    codeOfSync(() => flags.get('k')),
    'STALE',
  );

  site.proxy.thaw();
  await until(async () => (await codeOf(replica.get('k', SEQUENTIAL))) === 'fine');
  await until(async () => (await codeOf(thread.run(READER, ['get', 'k']))) === 'fine');
  assert.is(await replica.get('k'), 'new');
  await until(() => flags.staleMs < 200 && flags.get('k') === 'new');
});

scenario('rejects weak reads when the machine has slept for longer than maxStaleMs', async (site) => {
  await site.direct.put('k', 'old');
  const replica = await site.replica({ maxStaleMs: 3_600_000 });
  site.proxy.freeze();
  await site.direct.put('k', 'new');
  await whileWallClockIsAhead(2 * 3_600_000, () =>
    rejects(replica.get('k', { ...SEQUENTIAL, timeoutMs: 100 }), 'STALE'),
  );
});

scenario('runs transactions, locks, collections, queues and mirrors across two replicas', async (site) => {
  const [one, two] = await Promise.all([site.replica(), site.replica({ memory: true })]);
  await using counters = await mirror(two, 'count');
  const add = (store: typeof one) =>
    store.transaction(async (tx) => tx.put('count', `${Number((await tx.get('count')) ?? 0) + 1}`));
  await Promise.all([one, two, one, two, one, two].map(add));
  assert.is(await site.direct.get('count'), '6');
  await until(() => counters.get('count') === '6');

  const first = await one.lock('door');
  const second = two.lock('door');
  assert.ok(await pending(second));
  await first.release();
  assert.ok((await second).fence > first.fence);
  await (await second).release();

  const usersOf = (store: typeof one) =>
    collection<{ email: string }>(store, 'users', { indexes: { email: { unique: true } } });
  await usersOf(one).put('ann', { email: 'a@example.com' });
  assert.is((await usersOf(two).findOne('email', 'a@example.com'))?.id, 'ann');
  assert.is.not(await codeOf(usersOf(two).put('bob', { email: 'a@example.com' })), 'fine');

  const claimed = queue<string>(two, 'mails').claim({ waitMs: 10_000 });
  await queue<string>(one, 'mails').enqueue('hello');
  assert.is((await claimed)?.payload, 'hello');
  await (await claimed)?.ack();

  await one.put('brief', 'x', { ttlMs: 100 });
  await until(async () => (await two.get('brief', SEQUENTIAL)) === undefined);
});

scenario("reads a collection's records from the copy when the call names a level", async (site) => {
  const users = collection(await site.replica(), 'users');
  await users.put(1, { name: 'Ada' });
  site.proxy.freeze();
  const options = { ...SEQUENTIAL, timeoutMs: 500 };
  assert.equal(await users.get(1, options), { name: 'Ada' });
  assert.equal((await users.getEntry(1, options))?.value, { name: 'Ada' });
  assert.equal(await users.getMany([1, 2], options), [{ name: 'Ada' }, undefined]);
});

scenario(
  "keeps the revision of an unfinished scan while the history's limit passes it",
  async (site) => {
    const keys = Array.from({ length: 3_000 }, (_, i) => `a/${i}`);
    await site.direct.batch(keys.map((key) => ({ type: 'put', key, value: 'old' })));
    const replica = await site.replica();
    let count = 0;
    for await (const { value } of replica.scan({ prefix: 'a/' })) {
      assert.is(value, 'old');
      if (count++ > 0) continue;
      // A node compacts five times a second.
      for (const endMs = Date.now() + 1_500; Date.now() < endMs;) await replica.put('a/999', 'new');
    }
    assert.is(count, keys.length);
  },
  { node: { historyRevisions: 10, historyHours: 0 } },
);

test.run();
