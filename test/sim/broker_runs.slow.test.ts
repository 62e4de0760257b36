/**
 * Simulates clusters whose nodes communicate through a message broker. Checks the guarantees of both the
 * production transport and the cluster.
 */
import * as assert from 'uvu/assert';
import { test } from '../support/suite.ts';
import { scene } from './fault_scene.ts';
import { runSeed } from './harness/run.ts';

for (const [seed, kinds] of [
  [1, undefined],
  [2, ['brokerCut', 'brokerSlow', 'brokerReset', 'brokerRestart']],
  [3, ['brokerRestart', 'duplicate', 'drop', 'pause', 'crash']],
] as const) {
  test(`a simulation over a message broker passes seed ${seed} with ${kinds?.join(', ') ?? 'all kinds of faults'}`, async () => {
    const { ok, failure, stats } = await runSeed({ seed, ops: 400, nodes: 3, kinds, broker: true });
    assert.ok(ok, `${failure?.invariant}: ${failure?.message}`);
    assert.ok(stats.ok > 200, `${stats.ok} of ${stats.ops} calls succeeded`);
  });
}

test('a simulation over a message broker gives the same trace for the same seed', async () => {
  const options = { seed: 4, ops: 200, nodes: 3, broker: true };
  const first = await runSeed(options);
  const second = await runSeed({ ...options, record: true, judged: false });
  assert.is(second.hash, first.hash);
  assert.is.not((await runSeed({ ...options, broker: false })).hash, first.hash);
});

test('a simulated cluster survives a broker restart and a leader cut off from the broker', () =>
  scene(
    3,
    async ({ world, begin, told }) => {
      const { store } = world.client('client');
      await begin({ kind: 'brokerRestart', durationMs: 300 });
      assert.match(told(), /the server has stopped/);
      await store.put('a', '1', { timeoutMs: 10_000 });
      const leader = world.leader()!;
      await begin({ kind: 'brokerCut', durationMs: 8_000, node: leader.id });
      await world.until(() => (world.leader() ?? leader) !== leader, 'another leader', 5_000);
      await begin({ kind: 'brokerSlow', durationMs: 1_000, node: 'leader', delayMs: [20, 30] });
      const beganMs = world.nowMs;
      await store.put('a', '2', { timeoutMs: 10_000 });
      assert.ok(world.nowMs - beganMs >= 40, 'there and back');
    },
    { maxPayloadBytes: 64 * 1024, maxPendingBytes: 1024 * 1024 },
  ));

test('broker faults have no effect in a simulation without a broker', () =>
  scene(1, async ({ begin, hazards, told }) => {
    await begin({ kind: 'brokerRestart', durationMs: 10 }, { kind: 'brokerCut', durationMs: 10, node: 1 });
    assert.equal(hazards.faults.counts, {});
    assert.match(told(), /without a broker/);
  }));

test.run();
