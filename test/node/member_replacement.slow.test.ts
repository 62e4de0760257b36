/** Tests that spares replace dead members and no others. Virtual time makes the long waits cheap. */
import * as assert from 'uvu/assert';
import type { ConfigInput } from '../../src/foundation/settings/config.ts';
import { memberHealthOf } from '../../src/service/member_metrics.ts';
import { World } from '../../src/sim/world.ts';
import { test } from '../support/suite.ts';

const SECOND = 1_000;
/** Shorter than the minutes used in production, because simulating time also costs CPU time. */
const PERIOD_MS = 10 * SECOND;
const AUTO_REPLACE_CONFIG: ConfigInput = {
  membership: { replaceAfterMs: 3 * PERIOD_MS, newLeaderWaitMs: PERIOD_MS },
};
/** Longer ticks speed up the simulation. */
const RAFT = { tickMs: 50 };

function configuration(world: World) {
  const { voters, learners, votersOutgoing } = world.leader()!.configuration!;
  return { voters, learners, votersOutgoing };
}

const stableConfiguration = (voters: number[], learners: number[] = []) => ({
  voters,
  learners,
  votersOutgoing: [],
});

async function withWorld(
  nodes: number,
  body: (world: World) => Promise<void>,
  config = AUTO_REPLACE_CONFIG,
): Promise<void> {
  const world = new World({ seed: 5, nodes, config: { ...config, raft: RAFT } });
  try {
    await world.run(
      async () => {
        await world.start();
        await body(world);
      },
      { maxEvents: 20_000_000, deadlineMs: 600 * PERIOD_MS },
    );
  } finally {
    world.close();
  }
}

const followerOf = (world: World): number =>
  world.running().find(({ id }) => id !== world.leader()!.id && world.isFounder(id))!.id;

test('replaces an absent member with a spare, and lets it return as a spare', async () => {
  await withWorld(3, async (world) => {
    const { store } = world.client('client');
    await store.put('before', '1');
    const spare = await world.addMember('spare');
    const dead = followerOf(world);
    // A member that returns before the timeout is not replaced.
    world.crash(dead);
    await world.sleep(2 * PERIOD_MS);
    await world.startNode(dead);
    await world.sleep(5 * PERIOD_MS);
    assert.equal(configuration(world), stableConfiguration([1, 2, 3], [spare]));

    world.crash(dead);
    await world.sleep(PERIOD_MS);
    const told = memberHealthOf([world.leader()!.node!.service.status()], dead);
    assert.ok(Math.abs(told.silentMs! - PERIOD_MS) < 2 * SECOND, String(told.silentMs));
    assert.ok(Math.abs(told.replacedInMs! - 2 * PERIOD_MS) < 2 * SECOND, String(told.replacedInMs));
    assert.ok(memberHealthOf([world.leader()!.node!.service.status()], spare).isSpare);
    await world.sleep(1.8 * PERIOD_MS);
    assert.equal(configuration(world), stableConfiguration([1, 2, 3], [spare]));
    await world.sleep(4 * SECOND);
    const voters = [1, 2, 3, spare].filter((id) => id !== dead);
    assert.equal(configuration(world), stableConfiguration(voters));

    // Crash another follower to show that the new member counts toward the quorum.
    world.crash(followerOf(world));
    await store.put('after', '2');
    await world.startNode(dead);
    await world.until(() => world.node(dead).state === 'removed', 'the replaced member to end');
    const again = await world.addMember('spare');
    assert.is(again, 5);
    await world.until(
      () => memberHealthOf([world.leader()!.node!.service.status()], again).isSpare === true,
      'the new spare',
    );
  });
});

test('keeps an absent member until a spare node is available to replace it', async () => {
  await withWorld(3, async (world) => {
    const dead = followerOf(world);
    world.crash(dead);
    await world.sleep(5 * PERIOD_MS);
    assert.equal(configuration(world), stableConfiguration([1, 2, 3]));
    const spare = await world.addMember('spare');
    await world.sleep(30 * SECOND);
    assert.equal(configuration(world), stableConfiguration([1, 2, 3, spare].filter((id) => id !== dead)));
  });
});

test('replaces no member when more than a minority is unreachable', async () => {
  await withWorld(5, async (world) => {
    const spares = [await world.addMember('spare'), await world.addMember('spare')];
    const { id } = world.leader()!;
    const others = [1, 2, 3, 4, 5].filter((other) => other !== id);
    world.partition(others.slice(0, 3), [id, others[3]!, ...spares]);
    await world.sleep(6 * PERIOD_MS);
    for (const node of world.running()) assert.equal(node.configuration!.voters, [1, 2, 3, 4, 5]);
  });
});

test('replaces no member unless a majority of the new voters has intact data', async () => {
  await withWorld(5, async (world) => {
    const spare = await world.addMember('spare');
    const [dead = 0, ...rest] = [1, 2, 3, 4, 5].filter((id) => id !== world.leader()!.id);
    const healths = rest.map((id) => world.node(id).node!.parts.replication.health);
    for (const health of healths) health.note({ isDamaged: true });
    world.crash(dead);
    await world.sleep(4 * PERIOD_MS);
    assert.equal(configuration(world), stableConfiguration([1, 2, 3, 4, 5], [spare]));
    healths[0]!.note({ isDamaged: false });
    await world.sleep(PERIOD_MS / 2);
    const voters = [1, 2, 3, 4, 5, spare].filter((id) => id !== dead);
    assert.equal(configuration(world), stableConfiguration(voters));
  });
});

test('replaces two of five members one at a time and always keeps five voters', async () => {
  await withWorld(5, async (world) => {
    const spares = [await world.addMember('spare'), await world.addMember('spare')];
    const dead = [followerOf(world)];
    world.crash(dead[0]!);
    dead.push(followerOf(world));
    world.crash(dead[1]!);
    const seen = new Set<string>();
    const deadlineMs = world.nowMs + 5 * PERIOD_MS;
    while (world.nowMs < deadlineMs) {
      const { voters, votersOutgoing } = configuration(world);
      assert.is(voters.length, 5);
      assert.ok(votersOutgoing.length === 0 || votersOutgoing.length === 5);
      seen.add(voters.join());
      await world.sleep(20);
    }
    assert.is(seen.size, 3);
    const left = [1, 2, 3, 4, 5].filter((id) => !dead.includes(id));
    assert.equal(configuration(world), stableConfiguration([...left, ...spares]));
  });
});

test('restarts the member replacement timeout when the leader changes', async () => {
  await withWorld(3, async (world) => {
    await world.addMember('spare');
    const dead = followerOf(world);
    world.crash(dead);
    await world.sleep(2.8 * PERIOD_MS);
    await world.admin().moveLeader(followerOf(world));
    await world.sleep(2.8 * PERIOD_MS);
    assert.ok(configuration(world).voters.includes(dead));
    await world.sleep(5 * SECOND);
    assert.not(configuration(world).voters.includes(dead));
  });
});

test("does not count the time that the leader was paused as a member's absence", async () => {
  await withWorld(3, async (world) => {
    await world.addMember('spare');
    // Pause all nodes, as if their host were suspended.
    const all = world.running().map(({ id }) => id);
    const slow = followerOf(world);
    for (const id of all) world.pause(id);
    await world.sleep(20 * PERIOD_MS);
    for (const id of all) if (id !== slow) world.resume(id);
    await world.sleep(PERIOD_MS);
    world.resume(slow);
    await world.sleep(5 * PERIOD_MS);
    assert.equal(configuration(world).voters, [1, 2, 3]);
  });
});

test('replaces no member when automatic replacement is off', async () => {
  await withWorld(
    3,
    async (world) => {
      const spare = await world.addMember('spare');
      const dead = followerOf(world);
      world.crash(dead);
      await world.sleep(6 * PERIOD_MS);
      assert.equal(configuration(world), stableConfiguration([1, 2, 3], [spare]));
      const told = memberHealthOf([world.leader()!.node!.service.status()], dead);
      assert.ok(told.silentMs! > 5.8 * PERIOD_MS);
      assert.is(told.replacedInMs, undefined);
    },
    {},
  );
});

test.run();
