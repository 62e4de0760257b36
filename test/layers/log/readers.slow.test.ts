/** Tests the log: the order of its entries, its readers and its consumers. */
import * as assert from 'uvu/assert';
import { richCodec } from '../../../src/index.ts';
import { type LogEntry, type LogHandler, log } from '../../../src/layers/log.ts';
import { withLab } from '../../node/cluster_lab.ts';
import { rejects } from '../../support/outcomes.ts';
import { test } from '../../support/suite.ts';
import { useVirtualTime } from '../../support/virtual_time.ts';
import { sleep, until } from '../../support/waiting.ts';
import { failNext, quiet, scenario } from '../queue/queue_lab.ts';

useVirtualTime();

const FOR_EVER = { keepMs: Number.POSITIVE_INFINITY };
const upTo = (end: number): number[] => Array.from({ length: end }, (_, n) => n);
const valuesOf = <T>(entries: readonly LogEntry<T>[]): T[] => entries.map(({ value }) => value);

scenario(
  'keeps the order of calls that nobody awaits, and of two handles in a transaction',
  async (store) => {
    const [events, same] = [log<number>(store, 'events', FOR_EVER), log<number>(store, 'events', FOR_EVER)];
    await Promise.all(upTo(5).map((n) => events.append(n)));
    await store.transaction((tx) => {
      for (let n = 5; n < 20; n++) (n % 2 ? events : same).in(tx).append(n);
    });
    const entries = await events.read();
    assert.equal(valuesOf(entries), upTo(20));
    assert.equal(valuesOf(await events.read({ after: entries[6]!.position, limit: 2 })), [7, 8]);
    assert.equal([await events.read({ after: entries[19]!.position }), await events.lag('new')], [[], 20]);
  },
);

scenario('keeps the order of first appends, which wait for the feature level', async (store) => {
  const [plain, bounded] = [FOR_EVER, { ...FOR_EVER, maxEntries: 9 }].map((asked) =>
    log<number>(store, 'events', asked),
  );
  const other = log<number>(store, 'other', FOR_EVER);
  const [, ...positions] = await Promise.all([
    store.transaction(async (tx) => {
      other.in(tx).append(0);
      await sleep(50);
      other.in(tx).append(1);
    }),
    ...upTo(4).map((n) => (n % 2 ? bounded! : plain!).append(n)),
  ]);
  assert.equal(
    await plain!.read(),
    positions.map((position, value) => ({ position, value })),
  );
  assert.equal(valuesOf(await other.read()), [0, 1]);
});

scenario('reads backwards, and between two positions', async (store) => {
  const events = log<number>(store, 'events', FOR_EVER);
  const at = await Promise.all(upTo(6).map((n) => events.append(n)));
  for (const [options, expected] of [
    [{ reverse: true, limit: 2 }, [5, 4]],
    [{ reverse: true, limit: 2, before: at[4] }, [3, 2]],
    [{ reverse: true, limit: 2, after: at[1] }, [5, 4]],
    [{ reverse: true, after: at[1], before: at[4] }, [3, 2]],
    [{ after: at[1], before: at[4] }, [2, 3]],
    [{ after: at[4], before: at[1] }, []],
    [{ after: null, before: null, limit: 1 }, [0]],
  ] as const)
    assert.equal(valuesOf(await events.read(options)), expected, JSON.stringify(options));
});

scenario('follows from between the earlier and the later appends of its store', async (store) => {
  for (const earlier of [0, 2]) {
    const events = log<string>(store, `events ${earlier}`, FOR_EVER);
    const before = upTo(earlier).map(() => events.append('earlier'));
    const entries = events.follow({ after: 'now' })[Symbol.asyncIterator]();
    await Promise.all([...before, events.append('later')]);
    assert.is((await entries.next()).value.value, 'later');
    await entries.return!();
  }
});

scenario('follows over pages of large entries, and through a compaction', async (store) => {
  const events = log<string>(store, 'events', FOR_EVER);
  const large = 'x'.repeat(1_800_000);
  for (const n of upTo(250)) await events.append(n < 40 ? large : `${n}`);
  const [stop, followed] = [new AbortController(), [] as string[]];
  for await (const { value } of events.follow({ signal: stop.signal })) {
    if (followed.push(value) === 230) {
      for (const late of ['late', 'last']) await events.append(late);
      await store.maintenance.compact((await store.put('other', 'key')).revision);
    }
    if (value === 'last') stop.abort();
  }
  assert.equal(followed.slice(39), [large, ...upTo(250).slice(40).map(String), 'late', 'last']);
});

scenario('commits the effects of each entry once, through errors and lost answers', async (store, client) => {
  const events = log<number>(store, 'events', FOR_EVER);
  for (const n of upTo(250)) await events.append(n);
  const [own, errors] = [client(), [] as string[]];
  let calls = 0;
  await using _ = log<number>(own, 'events', FOR_EVER).consume(
    'sum',
    (entries, tx) => {
      for (const { value } of entries) tx.add('sum', { by: value });
      if (++calls === 1) throw new Error('once');
      if (calls < 4) failNext(own, calls === 2 ? 'after' : 'before');
    },
    { onError: (error) => errors.push((error as Error).message) },
  );
  await until(async () => (await events.lag('sum')) === 0, 'the consumer', 20_000);
  assert.equal([String(await store.get('sum')), errors], ['31125', ['once', 'injected', 'injected']]);
});

scenario('runs a consumer in one process at a time, with only tuples as keys', async (store, client) => {
  const events = log<number>(store, 'events', FOR_EVER);
  // As after an import, the lock has no lease.
  await store.put(['log', 'events', 'lock', 'c'], 'true');
  const handled: number[][] = [[], []];
  const start = (at: number) =>
    log<number>(client(), 'events', FOR_EVER).consume('c', (entries) =>
      handled[at]!.push(...valuesOf(entries)),
    );
  const first = start(0);
  await sleep(100);
  const second = start(1);
  for (const n of upTo(6)) {
    if (n === 3) await first.close();
    await events.append(n);
    await sleep(100);
  }
  assert.equal(handled, [
    [0, 1, 2],
    [3, 4, 5],
  ]);
  const { entries } = await store.withTupleKeys().range({ prefix: ['log'] });
  assert.equal([...new Set(entries.map(({ key }) => key[2]))].slice(0, 3), ['consumer', 'count', 'entry']);
  await second.close();
  assert.equal(
    [await store.count({ prefix: ['log', 'events', 'lock'] }), await store.leases.list()],
    [0, []],
  );
});

scenario('resumes a consumer while the log is at its quota', async (store) => {
  const events = log<number>(store, 'events', FOR_EVER);
  const consume = () => events.consume('c', (entries, tx) => tx.add('count', { by: entries.length }));
  const first = consume();
  await sleep(100);
  await first.close();
  for (const n of upTo(150)) await events.append(n);
  await sleep(2_000);
  await store.maintenance.setQuota(['log', 'events'], { maxKeys: 153 });
  await sleep(1_000);
  await rejects(events.append(0), 'QUOTA_EXCEEDED');
  await using _ = consume();
  await until(async () => String(await store.get('count')) === '150');
});

scenario(
  'lets one of two consumers that start together take the lock, without an error',
  async (store, client) => {
    await log(store, 'events', FOR_EVER).append(1);
    const calls: unknown[] = [];
    const note = (one: unknown) => calls.push(one);
    const both = [1, 2].map(() =>
      log(client(), 'events', FOR_EVER).consume('c', () => note('ran'), { onError: note }),
    );
    await sleep(500);
    await Promise.all(both.map(({ close }) => close()));
    assert.equal(calls, ['ran']);
  },
);

scenario('halves a batch whose effects exceed a transaction', async (store) => {
  const events = log<number>(store, 'events', FOR_EVER);
  for (const n of upTo(100)) await events.append(n);
  await using _ = events.consume('c', (entries, tx) => {
    for (const { value } of entries) for (const n of upTo(150)) tx.join(store).put(['copy', value, n], '');
  });
  await until(async () => (await events.lag('c')) === 0);
  assert.is(await store.count({ prefix: ['copy'] }), 15_000);
});

scenario('catches up when entries fail together and pass alone', async (store) => {
  const events = log<number>(store, 'events', FOR_EVER);
  for (const n of upTo(300)) await events.append(n);
  const handle: LogHandler<number> = (entries, tx) => {
    if (entries.length > 1) throw new Error('one at a time');
    tx.add('count');
  };
  await using _ = events.consume('c', handle, quiet);
  // Seven halvings take a second each. Another second for each entry would take five minutes.
  await sleep(20_000);
  assert.is(String(await store.get('count')), '300');
});

scenario('waits a second between the attempts of a batch that always throws', async (store) => {
  const events = log<number>(store, 'events', FOR_EVER);
  for (const n of upTo(8)) await events.append(n);
  const sizes: number[] = [];
  await using _ = events.consume('c', ({ length }) => Promise.reject(sizes.push(length)), quiet);
  await sleep(4_500);
  assert.equal(sizes, [8, 4, 2, 1, 1]);
});

scenario(
  'runs a consumer in one process at a time after a drop has deleted its lock',
  async (store, client) => {
    const events = log<number>(store, 'events', FOR_EVER);
    const handled: number[] = [];
    const handle: LogHandler<number> = (entries) => sleep(50).then(() => handled.push(...valuesOf(entries)));
    const both = [1, 2].map(() => log<number>(client(), 'events', FOR_EVER).consume('c', handle));
    for (const n of upTo(4)) {
      await sleep(300);
      if (n === 1) await events.drop().then(() => sleep(300));
      await events.append(n);
    }
    await sleep(300);
    await Promise.all(both.map(({ close }) => close()));
    assert.equal(handled, upTo(4));
  },
);

scenario('keeps rich values, and refuses wrong arguments and a codec that it would skip', async (store) => {
  const events = log(store.withCodec(richCodec()), 'events', FOR_EVER);
  await events.append(new Date(5));
  assert.equal(valuesOf(await events.read()), [new Date(5)]);
  const custom = store.withCodec({ encode: (text: string) => Buffer.from(text), decode: String });
  for (const call of [
    () => log(store, 'events', undefined as never),
    () => log(store, 'events', { keepMs: 0 }),
    () => log(store, 'events', { keepMs: Date.now() }),
    () => log(store, '', FOR_EVER),
    () => log(custom, 'events', FOR_EVER),
    () => events.append(undefined),
    () => Reflect.apply(events.append, undefined, [1, { ttlMs: 1 }]),
    () => events.read({ after: '5' }),
    () => events.read({ limit: 0 }),
    () => events.read({ after: 'now' }),
    () => events.read({ before: 5 as never }),
    () => events.read({ reverse: 'yes' as never }),
    () => log(store, 'events', { keepMs: 1, maxEntries: 0 }),
    () => events.setRetention(undefined as never),
    () => events.setRetention({ maxEntries: 5 } as never),
    () => events.setRetention({ keepMs: 5, maxLength: 5 } as never),
    () => Reflect.apply(events.drop, undefined, [{ before: '' }]),
    () => events.follow({ from: '' } as never),
    () => events.consume('c', undefined as never),
    () => events.consume('', () => 0),
    () => events.lag(5 as never),
  ])
    await rejects(call, 'INVALID_ARGUMENT');
});

scenario('ends its readers when the store closes', async (_store, client) => {
  const own = client();
  const events = log(own, 'events', FOR_EVER);
  const errors: unknown[] = [];
  const consumer = events.consume('c', () => 0, { onError: (error) => errors.push(error) });
  const following = Array.fromAsync(events.follow());
  await sleep(100);
  await own.close();
  await consumer.close();
  assert.equal([await following, errors], [[], []]);
});

test('continues to follow and to consume under a new leader', () =>
  withLab(3, async (lab) => {
    const leader = await lab.leader();
    const { store } = lab.follower(leader);
    const events = log<number>(store, 'events', FOR_EVER);
    await using _ = events.consume('c', (entries, tx) => tx.add('count', { by: entries.length }), quiet);
    const follower = events.follow()[Symbol.asyncIterator]();
    await events.append(0);
    assert.is((await follower.next()).value.value, 0);
    await lab.stopNode(leader.id);
    await lab.leader();
    await events.append(1);
    assert.is((await follower.next()).value.value, 1);
    await follower.return!();
    await until(async () => (await events.lag('c')) === 0, 'the consumer', 30_000);
    assert.is(String(await store.get('count')), '2');
  }));

test.run();
