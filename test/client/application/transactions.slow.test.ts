/** Tests `store.transaction`: the classic anomalies, own writes, limits and wrong use. */
// needs: nats-server
import { AsyncResource } from 'node:async_hooks';
import * as assert from 'uvu/assert';
import { transactionInternalsOf } from '../../../src/client/internals.ts';
import type { Transaction } from '../../../src/client/types/store_types.ts';
import { jsonCodec, open } from '../../../src/index.ts';
import { requireBinaries } from '../../support/binaries.ts';
import { rejects, thrownBy } from '../../support/outcomes.ts';
import { seeded } from '../../support/seeded.ts';
import { test } from '../../support/suite.ts';
import { until } from '../../support/waiting.ts';
import { itemsOf } from '../options/world.ts';
import {
  contentsOf,
  LIMITS,
  numbered,
  putAll,
  putNumbered,
  revisionOf,
  shown,
  type TextStore,
  testOnEveryStore,
} from './every_store.ts';

type Tx = Transaction<string, string, string>;
const testEach = testOnEveryStore(requireBinaries(['nats-server'])?.['nats-server']);

/** Runs a transaction whose first attempt is followed by `other` before it commits. Returns its attempts. */
async function overtaken(
  store: TextStore,
  work: (tx: Tx) => Promise<unknown>,
  other: () => Promise<unknown>,
): Promise<number> {
  let attempts = 0;
  await store.transaction(async (tx) => {
    await work(tx);
    if (++attempts === 1) await other();
  });
  return attempts;
}

testEach('loses no update when transactions change one key at once', async (store) => {
  const addOne = async (tx: Tx) => tx.put('n', String(Number((await tx.get('n')) ?? 0) + 1));
  assert.is(await overtaken(store, addOne, () => store.transaction(addOne)), 2);
  await Promise.all(Array.from({ length: 10 }, () => store.transaction(addOne)));
  assert.is(await store.get('n'), '12');
});

testEach('prevents write skew when two transactions write different keys', async (store) => {
  await putAll(store, 'ann=on bob=on');
  const leave = (name: string) => async (tx: Tx) => {
    if ((await tx.getMany(['ann', 'bob'])).every((state) => state === 'on')) tx.put(name, 'off');
  };
  await overtaken(store, leave('ann'), () => store.transaction(leave('bob')));
  assert.is(await contentsOf(store), 'ann=on bob=off');
});

testEach(
  'sees a phantom when a key of a range that it read is inserted, deleted or replaced',
  async (store) => {
    const reads: readonly ((tx: Tx) => Promise<number>)[] = [
      (tx) => tx.count('seat/'),
      async (tx) => (await tx.range('seat/', { reverse: true })).entries.length,
      async (tx) => (await itemsOf(tx.scan('seat/'))).length,
      async (tx) => (await tx.page({ prefix: 'seat/' })).entries.length,
    ];
    const changes: readonly [() => Promise<unknown>, attempts: number, total: string][] = [
      [() => store.put('seat/c', ''), 2, '3'],
      [() => store.delete('seat/b'), 2, '1'],
      [() => store.deleteRange({ prefix: 'seat/' }), 2, '0'],
      [() => store.delete('seat/b').then(() => store.put('seat/c', '')), 2, '2'],
      [() => putAll(store, 'seat=1 seat0=1'), 1, '2'],
    ];
    for (const read of reads)
      for (const [change, attempts, total] of changes) {
        await store.deleteRange({ prefix: '' });
        await putAll(store, 'seat/a=1 seat/b=1');
        const work = async (tx: Tx) => tx.put('total', String(await read(tx)));
        assert.equal([await overtaken(store, work, change), await store.get('total')], [attempts, total]);
      }
  },
);

testEach('conflicts only within the part that was read when a range has a limit', async (store) => {
  for (const [reverse, key, attempts] of [
    [false, 'q/0', 2],
    [false, 'q/8', 1],
    [true, 'q/8', 2],
    [true, 'q/0', 1],
  ] as const) {
    await store.deleteRange({ prefix: '' });
    await putAll(store, 'q/1=a q/2=b q/3=c q/4=d');
    const take = async (tx: Tx) => tx.delete((await tx.range('q/', { limit: 1, reverse })).entries[0]!.key);
    assert.is(await overtaken(store, take, () => store.put(key, '')), attempts, `${reverse} ${key}`);
  }
});

testEach('reads one snapshot and writes nothing when it only reads', async (store) => {
  await putAll(store, 'a=50 b=50');
  let written = 0;
  const seen = await store.transaction(async (tx) => {
    const a = await tx.get('a');
    written = (await putAll(store, 'a=0 b=90 c=10')).revision;
    return [a, await tx.get('b'), (await tx.getEntry('c'))?.value, shown((await tx.range()).entries)];
  });
  assert.equal(seen, ['50', '50', undefined, 'a=50 b=50']);
  assert.is(await revisionOf(store), written);
});

testEach('sees its own writes when its first read is a getMany', async (store) => {
  await store.put('b', '2');
  const values = await store.transaction((tx) => {
    tx.put('a', '1');
    return tx.getMany(['a', 'b']);
  });
  assert.equal(values, ['1', '2']);
});

testEach('matches a Map when random reads follow its own writes', async (store) => {
  const random = seeded(37);
  const below = (count: number): number => Math.floor(random() * count);
  const anyKey = (): string => 'abcdefgh'[below(8)]! + ['', '\0', 'x'][below(3)];
  const model = new Map<string, string>();
  const within = (start: string, end: string) =>
    [...model.keys()]
      .sort()
      .filter((key) => start <= key && key < end)
      .map((key) => ({ key, value: model.get(key) }));
  const step = async (tx: Tx): Promise<void> => {
    const [key, value] = [anyKey(), String(below(100))];
    const [start, end] = [anyKey(), anyKey()].sort() as [string, string];
    const kind = below(11);
    if (kind < 3) {
      tx.put(key, value);
      model.set(key, value);
    } else if (kind === 3) {
      tx.delete(key);
      model.delete(key);
    } else if (kind === 4 && start < end) {
      tx.deleteRange({ start, end });
      for (const entry of within(start, end)) model.delete(entry.key);
    } else if (kind === 5) {
      model.set(key, String(Number(model.get(key) ?? 0) + 1));
      assert.is(String(await tx.increment(key)), model.get(key));
    } else if (kind === 6) {
      assert.equal(await tx.getMany([key, start]), [model.get(key), model.get(start)]);
    } else {
      const options = { start, end, reverse: random() < 0.5, limit: 1 + below(6) };
      const all = options.reverse ? within(start, end).reverse() : within(start, end);
      const expected = shown(all.slice(0, options.limit));
      const { entries, more } = await tx.range(options);
      assert.equal([shown(entries), more], [expected, all.length > options.limit]);
      assert.is(shown(await itemsOf(tx.scan(options))), expected);
      assert.is(await tx.count({ start, end }), all.length);
    }
  };
  for (let round = 0; round < 40; round++) {
    await store.transaction(
      async (tx) => {
        for (let steps = below(20); steps >= 0; steps--) await step(tx);
      },
      { maxAttempts: 1 },
    );
    assert.is(await contentsOf(store), shown(within('', 'z')));
  }
});

testEach('merges its own writes when a range has several pages', async (store) => {
  await putNumbered(store, 2_500);
  await store.transaction(async (tx) => {
    tx.deleteRange({ start: numbered(0), end: numbered(2_200) });
    tx.put(numbered(1_500), 'own');
    assert.is(shown((await tx.range('n/', { limit: 2 })).entries), 'n/1500=own n/2200=');
    assert.is((await itemsOf(tx.scan('n/', { reverse: true }), 9_999)).length, 301);
    assert.is(await tx.count('n/'), 301);
  });
  assert.is(await store.count('n/'), 301);
});

testEach('keeps expiry and lease when it changes a key', async (store) => {
  const { id: lease } = await store.leases.grant({ ttlMs: 60_000 });
  await store.put('leased', '1', { lease });
  await store.put('brief', '1', { ttlMs: 60_000 });
  const { expiresAtMs } = (await store.getEntry('brief'))!;
  await store.transaction(async (tx) => {
    assert.equal(await Promise.all([tx.increment('brief'), tx.increment('brief')]), [2, 3]);
    assert.is((await tx.getEntry('brief'))?.expiresAtMs, expiresAtMs);
    assert.equal(
      [await tx.touch('leased', { ttlMs: 60_000 }), await tx.touch('none', { ttlMs: 1 })],
      [true, false],
    );
    tx.put('new', '1', { ttlMs: 60_000 });
    tx.put('new', '2', { keepTtl: true });
    tx.put('again', '1', { ttlMs: 60_000 });
    tx.delete('again');
    tx.put('again', '2', { keepTtl: true });
    tx.put('log/', 'x', { appendRevision: true });
  });
  const { entries, revision } = await store.range();
  assert.equal(
    entries.map((entry) => [entry.key, entry.value, entry.expiresAtMs !== undefined, entry.lease]),
    [
      ['again', '2', false, undefined],
      ['brief', '3', true, undefined],
      ['leased', '1', true, lease],
      [`log/${String(revision).padStart(16, '0')}`, 'x', false, undefined],
      ['new', '2', true, undefined],
    ],
  );
  assert.is(entries[1]!.expiresAtMs, expiresAtMs);
});

testEach('runs again when its snapshot holds a key that has expired since', async (store) => {
  for (const read of [(tx: Tx) => tx.get('brief'), async (tx: Tx) => (await tx.range()).entries[0]?.value]) {
    await store.put('brief', 'old', { ttlMs: 100 });
    const seen = await store.transaction(async (tx) => {
      await tx.get('first');
      await until(async () => (await store.get('brief')) === undefined);
      return read(tx);
    });
    assert.is(seen, undefined);
  }
});

testEach('commits in one revision when views with other codecs and prefixes join', async (store) => {
  const orders = store.withCodec(jsonCodec<{ n: number }>()).withPrefix('orders/');
  const before = await revisionOf(store);
  await store.transaction(async (tx) => {
    tx.join(orders).put('7', { n: 1 });
    assert.equal(
      (await tx.join(orders).range()).entries.map(({ key, value }) => [key, value]),
      [['7', { n: 1 }]],
    );
    tx.put('copy', (await tx.get('orders/7'))!);
  });
  assert.equal(
    [await contentsOf(store), await revisionOf(store)],
    ['copy={"n":1} orders/7={"n":1}', before + 1],
  );
  await using other = await open({ memory: true });
  await rejects(
    store.transaction((tx) => tx.join(other)),
    'INVALID_ARGUMENT',
  );
  await rejects(
    store.transaction((tx) => tx.join(Promise.resolve(store) as never)),
    'INVALID_ARGUMENT',
  );
});

testEach('rejects every call when the transaction has ended', async (store) => {
  await store.put('a', '1');
  const { tx, scan } = await store.transaction((tx) => ({ tx, scan: tx.scan() }));
  const calls = [
    ...[() => tx.get('a'), () => tx.getMany(['a']), () => tx.range(), () => tx.page(), () => tx.count()],
    ...[() => itemsOf(scan), () => tx.put('a', '2'), () => tx.delete('a'), () => tx.batch([])],
    ...[() => tx.deleteRange({ prefix: '' }), () => tx.increment('a'), () => tx.update('a', () => '2')],
    ...[() => tx.touch('a', { ttlMs: 1 }), () => tx.join(store)],
  ];
  for (const call of calls) assert.match((await rejects(call, 'CLOSED')).message, 'has ended');
  assert.is(await contentsOf(store), 'a=1');
});

testEach('writes nothing when its function throws, forgets an await or makes a wrong call', async (store) => {
  await store.put('text', 'x');
  const after = (work: (tx: Tx) => unknown) => (): Promise<unknown> =>
    store.transaction((tx) => {
      tx.put('a', '1');
      return work(tx);
    });
  const own = new Error('of the application');
  assert.is(await thrownBy(after(() => Promise.reject(own))), own);
  const slow = async (tx: Tx, key: string) => {
    await tx.get(key);
    return '';
  };
  const wrong: readonly [(tx: Tx) => unknown, says: string][] = [
    [(tx) => void thrownBy(tx.update('b', () => slow(tx, 'c'))), 'await each'],
    [(tx) => tx.get('b', { revision: 1 }), 'its own snapshot'],
    [(tx) => itemsOf(tx.scan({ level: 'eventual' })), 'its own snapshot'],
    [(tx) => tx.deleteRange({}), 'needs a range'],
    [(tx) => tx.increment('text'), 'integer'],
    [(tx) => tx.put('b', `${tx.get('a')}`), 'await each'],
    [async (tx) => tx.put('b', `${tx.get('a')}`), 'await each'],
    [(tx) => Promise.all([tx.increment('b').catch(() => 0), tx.put('b', '100')]), 'await that call first'],
    [(tx) => tx.update('b', 'value' as never), 'takes a function'],
    [(tx) => tx.update('b', () => void tx.put('b', '1')), 'await the update first'],
  ];
  for (const [work, says] of wrong)
    assert.match((await rejects(after(work), 'INVALID_ARGUMENT')).message, says);
  await rejects(store.transaction({ then: [] } as never), 'INVALID_ARGUMENT');
  assert.is(await contentsOf(store), 'text=x');
});

testEach('writes nothing when a write follows a read that was not awaited', async (store) => {
  await putNumbered(store, 1_100);
  const reads = [(tx: Tx) => tx.page({ limit: 1_100 }), (tx: Tx) => tx.count({ minModRevision: 1 })];
  for (const read of reads) {
    const forgetful = store.transaction((tx) => {
      tx.put('a', '1');
      void thrownBy(read(tx).then(() => tx.put('b', '2')));
    });
    assert.match((await rejects(forgetful, 'INVALID_ARGUMENT')).message, 'await each');
  }
  assert.is(await store.get('a'), undefined);
});

testEach('writes nothing when it is too large', async (store) => {
  const keys = Array.from({ length: LIMITS.maxTxnOperations + 1 }, (_, at) => numbered(at));
  const putEach = (names: readonly string[], value: string) =>
    store.transaction((tx) => {
      for (const key of names) tx.put(key, value);
    });
  await rejects(putEach(keys, ''), 'TOO_MANY_OPERATIONS');
  await rejects(putEach(keys.slice(0, 5), 'x'.repeat(LIMITS.maxValueBytes)), 'REQUEST_TOO_LARGE');
  await rejects(
    store.transaction(async (tx) => tx.put('a', `${await tx.getMany(keys)}`)),
    'TOO_MANY_OPERATIONS',
  );
  assert.is(await contentsOf(store), '');
  await putEach(keys.slice(1), '');
});

testEach(
  'retries after a compaction, and fails as too old when every attempt is overtaken',
  async (store) => {
    const compact = async () => store.maintenance.compact((await store.put('other', '')).revision);
    const countKeys = async (tx: Tx) => tx.put('total', String(await tx.count('p/')));
    assert.is(await overtaken(store, countKeys, compact), 2);
    for (const last of [(tx: Tx) => tx.put('a', '1'), (tx: Tx) => tx.get('b')]) {
      const slow = store.transaction(async (tx) => {
        await tx.count('p/');
        await compact();
        await last(tx);
      });
      assert.match((await rejects(slow, 'COMPACTED')).message, 'too old');
    }
    assert.is(await store.get('a'), undefined);
  },
);

testEach('stops retrying when it reaches maxAttempts, its timeout or its signal', async (store) => {
  let attempts = 0;
  const putOutside = AsyncResource.bind(() => store.put('busy', String(++attempts)));
  const hopeless = async (tx: Tx): Promise<void> => {
    tx.put('result', `${await tx.get('busy')}`);
    await putOutside();
  };
  const { details } = await rejects(store.transaction(hopeless, { maxAttempts: 3 }), 'CONFLICT');
  assert.equal([attempts, details], [3, { attempts: 3, keys: '"busy"' }]);
  await rejects(store.transaction(hopeless, { timeoutMs: 30 }), 'TIMEOUT');
  const controller = new AbortController();
  const aborting = (tx: Tx): void => {
    tx.put('result', '');
    controller.abort();
  };
  await rejects(store.transaction(aborting, { signal: controller.signal }), 'CANCELLED');
  assert.is(await store.get('result'), undefined);
});

testEach("runs a layer's exclusive writes in turn when they are started together", async (store) => {
  await store.transaction((tx) => {
    const append = (letter: string): Promise<void> =>
      transactionInternalsOf(tx).exclusively(async () =>
        tx.put('a', `${(await tx.get('a')) ?? ''}${letter}`),
      );
    return Promise.all(['x', 'y', 'z'].map(append));
  });
  assert.is(await store.get('a'), 'xyz');
  await rejects(() => transactionInternalsOf(store as never), 'INVALID_ARGUMENT');
});

test.run();
