/**
 * ChurnMap and LinkedMap behave like a Map, and their users avoid what is slow in a large built-in one:
 * deleting the same key again and again, and starting an iteration to find the oldest entry.
 */
import * as assert from 'uvu/assert';
import { LocalWaiters } from '../../src/client/locks/local_waiters.ts';
import { ChurnMap } from '../../src/foundation/maps/churn_map.ts';
import { LinkedMap } from '../../src/foundation/maps/linked_map.ts';
import { MirrorCopy } from '../../src/layers/mirror_copy.ts';
import { VerifiedTokenCache } from '../../src/security/verified_token_cache.ts';
import { TokenBuckets } from '../../src/service/limits/token_buckets.ts';
import { seeded } from '../support/seeded.ts';
import { test } from '../support/suite.ts';
import { testPorts } from '../support/virtual_time.ts';

const LARGE = 10_000;
const NAMES = Array.from({ length: LARGE }, (_, n) => `name ${n}`);

/** Counts the successful deletes, and the iterations, of built-in maps and sets with over 100 entries. */
async function countSlowCalls(work: () => unknown): Promise<{ deletes: number; iterations: number }> {
  const counts = { deletes: 0, iterations: 0 };
  const restores = [Map.prototype, Set.prototype].flatMap((prototype) =>
    ['delete', 'keys', 'values', 'entries', Symbol.iterator].map((name) => {
      const original = Reflect.get(prototype, name);
      Reflect.set(prototype, name, function (this: { size: number }, key: unknown) {
        const result: unknown = original.call(this, key);
        if (this.size > 100 && result !== false) counts[name === 'delete' ? 'deletes' : 'iterations']++;
        return result;
      });
      return () => Reflect.set(prototype, name, original);
    }),
  );
  try {
    await work();
  } finally {
    for (const restore of restores) restore();
  }
  return counts;
}

test('ChurnMap and LinkedMap match a Map while they grow, shrink and are cleared', () => {
  const random = seeded(1);
  const churn = new ChurnMap<number, number | undefined>();
  const linked = new LinkedMap<number, number | undefined>();
  const model = new Map<number, number | undefined>();
  for (let step = 1; step < 40_000; step++) {
    const key = Math.floor(random() * (random() < 0.3 ? 3 : 300));
    if (step % 9_001 === 0) for (const map of [churn, linked, model]) map.clear();
    if (random() < (step % 4_000 < 2_000 ? 0.3 : 0.95)) {
      const wasPresent = model.delete(key);
      for (const map of [churn, linked]) assert.is(map.delete(key), wasPresent);
    } else for (const map of [churn, linked, model]) map.set(key, step % 7 === 0 ? undefined : step);
    for (const map of [churn, linked])
      assert.equal([map.size, map.has(key), map.get(key)], [model.size, model.has(key), model.get(key)]);
    if (step % 50 !== 0) continue;
    assert.equal([linked.keys(), linked.values()], [[...model.keys()], [...model.values()]]);
    const visited = new Map<number, number | undefined>();
    churn.forEach((value, one) => void visited.set(one, value));
    assert.equal(visited, model);
  }
});

test('a bounded LinkedMap evicts the least recently used key', () => {
  const random = seeded(2);
  const map = new LinkedMap<number, number>(100);
  let order: number[] = [];
  for (let step = 0; step < 5_000; step++) {
    const [key, isSet] = [Math.floor(random() * 200), random() < 0.5];
    if (isSet) map.setNewest(key, -key);
    else assert.is(map.touch(key), order.includes(key) ? -key : undefined);
    if (isSet || order.includes(key)) order = [...order.filter((one) => one !== key), key].slice(-100);
    assert.equal([map.keys(), map.oldest?.key], [order, order[0]]);
  }
});

test('ChurnMap visits each entry once and frees the keys when the visitor deletes them', async () => {
  const map = new ChurnMap<string, true>();
  for (const name of NAMES) map.set(name, true);
  const visited: string[] = [];
  const { deletes } = await countSlowCalls(() =>
    map.forEach((_, name) => {
      visited.push(name);
      map.delete(name);
    }),
  );
  assert.equal([visited, map.size, deletes], [NAMES, 0, LARGE - 101]);
});

test('token buckets delete nothing for a known caller, and evict without iterating', async () => {
  const buckets = new TokenBuckets(1, 1_000);
  for (const name of NAMES) buckets.take(name, 0);
  const known = await countSlowCalls(() => NAMES.map(() => buckets.take(NAMES[0]!, 0)));
  const fresh = await countSlowCalls(() => buckets.take('new', 0));
  assert.equal([known.deletes, fresh.iterations], [0, 0]);
  assert.equal([buckets.waitMs(NAMES[0]!, 0), buckets.waitMs(NAMES[1]!, 0)], [1_000, 0]);
});

test('a large mirror leaves few dead entries when one key comes and goes', async () => {
  const copy = new MirrorCopy(() => 1, 2 ** 30);
  const one = new Uint8Array(1);
  const write = (id: string, bytes?: Uint8Array) => copy.apply([{ id, storedKey: one, bytes, revision: 1 }]);
  for (const name of NAMES) write(name, one);
  const { deletes } = await countSlowCalls(() => {
    for (const _ of NAMES) for (const bytes of [one, undefined]) write('flag', bytes);
  });
  assert.ok(deletes <= 16, `${deletes} deletes`);
  assert.is(copy.values.size, LARGE);
});

test('a full cache of verified tokens evicts without iterating', async () => {
  const cache = new VerifiedTokenCache(async () => ({ expiresAtMs: 1 }));
  for (const name of NAMES) await cache.getOrVerify(name, 0, 0);
  assert.is((await countSlowCalls(() => cache.getOrVerify('new', 0, 0))).iterations, 0);
  assert.not.instance(cache.getOrVerify(NAMES[1]!, 0, 0), Promise);
  assert.instance(cache.getOrVerify(NAMES[0]!, 0, 0), Promise);
});

test('a long line for a lock finds its next taker without iterating', async () => {
  const turns = new LocalWaiters(testPorts.timers);
  const { signal } = new AbortController();
  const lease = { id: 1n, ttlMs: 1, signal, close() {}, [Symbol.dispose]() {} };
  const takers = Array.from({ length: 500 }, () => turns.take(new Uint8Array(1), lease, signal, signal));
  const { iterations } = await countSlowCalls(async () => {
    for (const taker of takers) (await taker).end();
  });
  assert.is(iterations, 0);
});

test.run();
