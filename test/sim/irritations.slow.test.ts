/** Tests that a cluster's protections leave it alone under everyday irritations, and the checks of that. */
import * as assert from 'uvu/assert';
import { isServing } from '../../src/api/etcd/services/health_methods.ts';
import { NodeLifecycle } from '../../src/api/probes/node_lifecycle.ts';
import { probePage } from '../../src/api/probes/probe_pages.ts';
import type { ConfigInput } from '../../src/foundation/settings/config.ts';
import type { SimNode } from '../../src/sim/machines/sim_node.ts';
import { World } from '../../src/sim/world.ts';
import { codeOf, codeOfSync } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { IRRITATION_KINDS, NO_FAULTS } from './harness/faults/fault_plan.ts';
import { disorderAt } from './harness/load/ordered_writes.ts';
import { parseSimArgs } from './harness/main.ts';
import { runSeed } from './harness/run.ts';

function inWorld(
  title: string,
  work: (world: World, leader: SimNode, follower: SimNode) => Promise<void>,
  raft: ConfigInput['raft'] = {},
) {
  test(title, async () => {
    const config = { raft: { tickMs: 50, electionTicks: 16, ...raft }, node: { requestTimeoutMs: 5_000 } };
    const world = new World({ seed: 1, config });
    const script = async (): Promise<void> => {
      await world.start();
      await world.sleep(2_000);
      const leader = world.leader()!;
      await work(world, leader, world.running().find((node) => node !== leader)!);
    };
    await world.run(script).finally(() => world.close());
  });
}

const statusOf = ({ node }: SimNode) => node!.service.status();

/** Resolves to the status of `/readyz`, and to whether gRPC's health check passes. */
async function readinessOf({ node }: SimNode): Promise<[number, boolean]> {
  const { status } = await probePage(NodeLifecycle.of(node!.service), '/readyz', new URLSearchParams())!;
  return [status, isServing(node!.service)];
}

/** Resolves to the values that `look` has returned during `ms`. */
async function seenDuring<T>(world: World, ms: number, look: () => T): Promise<T[]> {
  const seen = new Set<T>();
  for (const endMs = world.nowMs + ms; world.nowMs < endMs; await world.sleep(50)) seen.add(look());
  return [...seen];
}

inWorld(
  "completes all puts when the leader's disk pauses for longer than an attempt",
  async (world, leader) => {
    const { store, process } = world.client('app');
    for (const id of world.nodes.keys()) world.setClientLink('app', id, 'both', { delayMs: [8, 8] });
    await store.put('warm', 'up');
    leader.disk.setStuck(true);
    process.after(2_400, () => leader.disk.setStuck(false));
    const codes = [];
    for (let left = 800; left > 0; left--, await process.sleep(4)) codes.push(codeOf(store.put('key', '')));
    assert.equal([...new Set(await Promise.all(codes))], ['fine']);
  },
);

for (const jobMs of [170, 370, 470])
  inWorld(
    `stays healthy when its application computes for ${jobMs} ms at a time`,
    async (world, _, follower) => {
      follower.process!.throttle(2, jobMs, true);
      assert.equal(await seenDuring(world, 30_000, () => statusOf(follower).health), ['ok']);
    },
  );

inWorld(
  'loses only its candidacy when its application blocks without computing',
  async (world, _, follower) => {
    follower.process!.throttle(2, 470);
    await world.until(() => statusOf(follower).health === 'SLOW', 'the node to notice');
    assert.equal(await readinessOf(follower), [200, true]);
    assert.ok(follower.node!.parts.replication.raft.standsAside);
  },
);

inWorld('loses its readiness when its own disk is slow', async (world, _, follower) => {
  const { store, process } = world.client('app');
  process.ports.timers.every(200, () => void store.put('key', ''));
  follower.disk.slowness = 200;
  await world.until(() => statusOf(follower).health === 'SLOW', 'the node to notice');
  assert.equal(await readinessOf(follower), [503, false]);
});

inWorld('changes the leader only once when every leader reaches its CPU limit', async (world, leader) => {
  let throttled = { node: leader, lift: leader.process!.throttle(12, 10) };
  const leaders = await seenDuring(world, 120_000, () => {
    const node = world.leader() ?? throttled.node;
    if (node !== throttled.node) {
      throttled.lift();
      throttled = { node, lift: node.process!.throttle(12, 10) };
    }
    return node.id;
  });
  assert.is(leaders.length, 2);
  assert.is(statusOf(throttled.node).term, statusOf(leader).term);
  assert.ok(statusOf(leader).term <= 3, `term ${statusOf(leader).term}`);
});

inWorld(
  'keeps the watches of followers when the leader pauses for less than an election timeout',
  async (world, leader, follower) => {
    await world.sleep(5_000);
    world.pause(leader.id);
    world.process.after(6_000, () => world.resume(leader.id));
    assert.equal(await seenDuring(world, 10_000, () => follower.node!.service.summary().isLeftBehind), [
      false,
    ]);
  },
  { electionTicks: 160 },
);

test('passes every irritation, and checks the order on every channel', async () => {
  const { failure, stats } = await runSeed({
    ...{ seed: 1, ops: 20, nodes: 3, faults: NO_FAULTS, parts: [] },
    ...{ slowdown: 'none', irritations: IRRITATION_KINDS },
  });
  assert.is(failure?.message, undefined);
  assert.equal(Object.keys(stats.irritations!), [...IRRITATION_KINDS]);
  for (const channel of ['client', 'replica', 'member']) assert.ok(stats.ordered![channel]! > 100, channel);
});

test('finds a put that has overtaken another, also past puts without an answer', () => {
  assert.is(disorderAt([3, 0, 5, 0, 9], 2), undefined);
  assert.match(disorderAt([7, 0, 5], 2)!, 'put 2 took effect at revision 5, before put 0 at revision 7');
  assert.match(disorderAt([7, 0, 0, 5], 0)!, 'put 3 took effect at revision 5, before put 0');
});

test('takes irritations by name on the command line', () => {
  const parsed = (text: string) => parseSimArgs(['--irritations', text]).irritations;
  assert.equal(['pause,quota', 'all', 'none'].map(parsed), [['pause', 'quota'], IRRITATION_KINDS, []]);
  for (const text of ['', 'paws'])
    assert.is(
      codeOfSync(() => parsed(text)),
      'INVALID_ARGUMENT',
    );
});

test.run();
