/** Tests `rateLimit` against real nodes in virtual time. */
import * as assert from 'uvu/assert';
import { jsonCodec } from '../../src/client/codecs.ts';
import { type RateLimitOptions, rateLimit } from '../../src/layers/limiter.ts';
import { type ClusterLab, withLab } from '../node/cluster_lab.ts';
import { codeOf, rejects } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { blockFor, testPorts, useVirtualTime } from '../support/virtual_time.ts';
import { askForLevel, sendsIncrement } from './limiter_forms.ts';

useVirtualTime();

const windowMs = 60_000;

/** Runs a test below feature level 7, where a call is a transaction, and at it, where it is an increment. */
function testBothForms(title: string, nodes: number, work: (lab: ClusterLab) => Promise<void>): void {
  for (const isRaised of [false, true])
    test(`${title}, ${isRaised ? 'by increments' : 'by transactions'}`, () =>
      withLab(nodes, async (lab) => {
        if (isRaised) await (await lab.leader()).node.service.upgrade.finish({});
        for (let id = 1; id <= nodes; id++) {
          await askForLevel(lab.node(id).store);
          assert.is(await sendsIncrement(lab.node(id).store), isRaised);
        }
        await work(lab);
      }));
}

testBothForms('allows exactly the limit when clients of three nodes call at once', 3, async (lab) => {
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
});

testBothForms('leaves the allowance to cheaper calls when it refuses a costly one', 1, async (lab) => {
  const results = await Promise.all(
    [101, 9, 92, 86, 6, 5, 1].map((cost) =>
      rateLimit(lab.node(1).store, 'ann', { limit: 100, windowMs, cost }),
    ),
  );
  assert.equal(
    results.map(({ allowed, count, remaining }) => `${allowed} ${count} ${remaining}`),
    ['false 101 100', 'true 9 91', 'false 101 91', 'true 95 5', 'false 101 5', 'true 100 0', 'false 101 0'],
  );
});

for (const limit of [2, 3]) {
  testBothForms(
    `begins a new window when the expired counter, at 2 of ${limit}, is not yet deleted`,
    1,
    async (lab) => {
      const call = () => rateLimit(lab.node(1).store, 'ann', { limit, windowMs: 100 });
      const startMs = testPorts.clock.wallMs();
      // The store's clock may be a fraction of a millisecond behind, here and at the window's end.
      blockFor(1);
      const { resetAtMs } = await call();
      assert.ok(resetAtMs >= startMs + 100 && resetAtMs <= testPorts.clock.wallMs() + 100);
      blockFor(50);
      assert.equal(await call(), { allowed: true, count: 2, remaining: limit - 2, resetAtMs });
      blockFor(resetAtMs + 2 - testPorts.clock.wallMs());
      const results = await Promise.all(Array.from({ length: 5 }, call));
      assert.is(results.filter(({ allowed }) => allowed).length, limit);
      for (const result of results) assert.ok(result.resetAtMs >= resetAtMs + 100);
    },
  );
}

testBothForms(
  "keeps counters apart by key, window and view, and away from the application's keys",
  1,
  async (lab) => {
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
  },
);

testBothForms('applies a changed limit to the running window', 1, async (lab) => {
  const allowed: boolean[] = [];
  for (const limit of [0, 1, 1, 2, 0, Number.MAX_SAFE_INTEGER])
    allowed.push((await rateLimit(lab.node(1).store, 'ann', { limit, windowMs })).allowed);
  assert.equal(allowed, [false, true, false, true, false, true]);
});

testBothForms('fails and writes nothing when the key or an option is wrong', 1, async (lab) => {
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
});

testBothForms('reads a limit without a write when the cost is 0', 1, async (lab) => {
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
});

testBothForms('replaces a value that sorts below every counter, and refuses other text', 1, async (lab) => {
  const { store } = lab.node(1);
  const call = () => rateLimit(store, 'ann', { limit: 5, windowMs });
  for (const value of ['0', '-3', '', '"text"']) {
    await store.put(['limiter', 'ann', windowMs], value);
    assert.equal([(await call()).count, (await call()).count], [1, 2], value);
  }
  for (const value of ['text', '8999999999999999']) {
    await store.put(['limiter', 'ann', windowMs], value);
    assert.is(await codeOf(call()), 'INVALID_ARGUMENT', value);
  }
});

testBothForms('refuses a cost near the largest safe integer, and uses up nothing', 1, async (lab) => {
  const call = (cost: number) => rateLimit(lab.node(1).store, 'ann', { limit: 5, windowMs, cost });
  for (const used of [0, 1]) {
    const { allowed, remaining } = await call(Number.MAX_SAFE_INTEGER);
    assert.equal([allowed, remaining, (await call(1)).count], [false, 5 - used, used + 1]);
  }
});

testBothForms('continues a window after a crash', 1, async (lab) => {
  const call = () => rateLimit(lab.node(1).store, 'ann', { limit: 3, windowMs, cost: 2 });
  const { resetAtMs } = await call();
  assert.not((await call()).allowed);
  lab.crash(1);
  await lab.startNode(1);
  await lab.leader();
  assert.equal(await call(), { allowed: false, count: 4, remaining: 1, resetAtMs });
});

test.run();
