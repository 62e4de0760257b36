/** Tests `rateLimit` against real nodes in virtual time. */
import * as assert from 'uvu/assert';
import { jsonCodec } from '../../src/client/codecs.ts';
import { type RateLimitOptions, rateLimit } from '../../src/layers/limiter.ts';
import { withLab } from '../node/cluster_lab.ts';
import { rejects } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { blockFor, testPorts, useVirtualTime } from '../support/virtual_time.ts';

useVirtualTime();

const windowMs = 60_000;

test('allows exactly the limit when clients of three nodes call at once', () =>
  withLab(3, async (lab) => {
    const results = await Promise.all(
      Array.from({ length: 150 }, (_, i) =>
        rateLimit(lab.node(1 + (i % 3)).store, 'ann', { limit: 101, windowMs }),
      ),
    );
    const counts = results.filter(({ allowed }) => allowed).map(({ count }) => count);
    assert.equal(
      counts.sort((a, b) => a - b),
      Array.from({ length: 101 }, (_, i) => i + 1),
    );
    assert.is(new Set(results.map(({ resetAtMs }) => resetAtMs)).size, 1);
  }));

test('leaves the allowance to cheaper calls when it refuses a costly one', () =>
  withLab(1, async (lab) => {
    const results = await Promise.all(
      [101, 9, 92, 86, 6, 5, 1].map((cost) =>
        rateLimit(lab.node(1).store, 'ann', { limit: 100, windowMs, cost }),
      ),
    );
    assert.equal(
      results.map(({ allowed, count, remaining }) => `${allowed} ${count} ${remaining}`),
      ['false 101 100', 'true 9 91', 'false 101 91', 'true 95 5', 'false 101 5', 'true 100 0', 'false 101 0'],
    );
  }));

for (const limit of [2, 3]) {
  test(`begins a new window when the expired counter, at 2 of ${limit}, is not yet deleted`, () =>
    withLab(1, async (lab) => {
      const call = () => rateLimit(lab.node(1).store, 'ann', { limit, windowMs: 100 });
      const startMs = testPorts.clock.wallMs();
      const { resetAtMs } = await call();
      assert.ok(resetAtMs >= startMs + 100 && resetAtMs <= testPorts.clock.wallMs() + 100);
      blockFor(50);
      assert.equal(await call(), { allowed: true, count: 2, remaining: limit - 2, resetAtMs });
      // The store's clock may be a fraction of a millisecond behind.
      blockFor(resetAtMs + 2 - testPorts.clock.wallMs());
      const results = await Promise.all(Array.from({ length: 5 }, call));
      assert.is(results.filter(({ allowed }) => allowed).length, limit);
      for (const result of results) assert.ok(result.resetAtMs >= resetAtMs + 100);
    }));
}

test("keeps counters apart by key, window and view, and away from the application's keys", () =>
  withLab(1, async (lab) => {
    const { store } = lab.node(1);
    const view = store.withPrefix('tenant/').withCodec(jsonCodec()).withTextKeys();
    await store.put('ann', 'mine');
    const options = { limit: 1, windowMs };
    assert.ok((await rateLimit(store, 'ann', options)).allowed);
    assert.ok((await rateLimit(store, ['ann', 1], options)).allowed);
    assert.ok((await rateLimit(store, 'ann', { limit: 1, windowMs: 5_000 })).allowed);
    assert.ok((await rateLimit(view, 'ann', options)).allowed);
    assert.not((await rateLimit(view, 'ann', options)).allowed);
    assert.is((await store.getEntry('ann'))?.version, 1);
  }));

test('applies a changed limit to the running window', () =>
  withLab(1, async (lab) => {
    const allowed: boolean[] = [];
    for (const limit of [0, 1, 1, 2, 0, Number.MAX_SAFE_INTEGER])
      allowed.push((await rateLimit(lab.node(1).store, 'ann', { limit, windowMs })).allowed);
    assert.equal(allowed, [false, true, false, true, false, true]);
  }));

test('fails and writes nothing when the key or an option is wrong', () =>
  withLab(1, async (lab) => {
    const { store } = lab.node(1);
    const good = { limit: 1, windowMs };
    const wrong = [
      { limit: undefined },
      { windowMs: 0 },
      { limit: '5' },
      { cost: -1 },
      { cost: 0.5 },
      { ttl: 1 },
    ];
    for (const change of wrong)
      await rejects(rateLimit(store, 'ann', { ...good, ...change } as RateLimitOptions), 'INVALID_ARGUMENT');
    for (const key of ['', [], undefined as never])
      await rejects(rateLimit(store, key, good), 'INVALID_ARGUMENT');
    assert.is(await store.count(), 0);
    await store.put(['limiter', 'ann', windowMs], '77');
    assert.match((await rejects(rateLimit(store, 'ann', good), 'INVALID_ARGUMENT')).message, 'other data');
  }));

test('reads a limit without a write when the cost is 0', () =>
  withLab(1, async (lab) => {
    const { store } = lab.node(1);
    const call = (cost: number, limit = 3) => rateLimit(store, 'ann', { limit, windowMs, cost });
    const { resetAtMs: _, ...unused } = await call(0);
    assert.equal([unused, await store.count()], [{ allowed: true, count: 0, remaining: 3 }, 0]);
    assert.is((await call(0, 0)).allowed, false);
    const { resetAtMs } = await call(2);
    const { revision } = await store.range({});
    assert.equal(await call(0), { allowed: true, count: 2, remaining: 1, resetAtMs });
    assert.is((await store.range({})).revision, revision);
    await call(1);
    assert.equal(await call(0), { allowed: false, count: 3, remaining: 0, resetAtMs });
    blockFor(2 * windowMs);
    assert.is((await call(0)).remaining, 3);
  }));

test.run();
