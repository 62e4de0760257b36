/** Tests when a leader blocks writes for lack of disk space, and which node it transfers leadership to. */
import * as assert from 'uvu/assert';
import { ClusterSpace, type ClusterSpaceOptions } from '../../src/node/background/cluster_space.ts';
import { MemberStatuses } from '../../src/node/background/member_tracking.ts';
import type { NodeStatus } from '../../src/wire/messages/messages.ts';
import { test } from '../support/suite.ts';

/** Sets up node 1 as the leader of `voters` nodes. `health` holds the status of each peer that responds. */
async function setUpLeader(voters: number, isFull: boolean, health: Record<number, string>) {
  const transfers: number[] = [];
  let nowMs = 10_000;
  const raft = {
    id: 1,
    status: () => ({ configuration: { voters: Array.from({ length: voters }, (_, i) => i + 1) } }),
    transferLeadership: (to: number) => transfers.push(to) > 0,
  };
  const statuses = Object.entries(health).map(([id, one]) => ({
    id: Number(id),
    health: one,
    commitIndex: Number(id),
    metrics: {},
  }));
  const clock = { monotonicMs: () => nowMs, wallMs: () => nowMs };
  const room = new ClusterSpace({
    raft,
    clock,
    reserve: { isExhausted: isFull, isReclaiming: false },
    statuses: new MemberStatuses({ clock, fetchStatuses: async () => statuses as unknown as NodeStatus[] }),
    schedule: () => undefined,
    info: () => undefined,
  } as unknown as ClusterSpaceOptions);
  room.run();
  await new Promise((resolve) => setImmediate(resolve));
  room.run();
  return { room, transfers, pass: (ms: number) => (nowMs += ms) };
}

test('blocks writes only when a majority of voters is known to be out of disk space', async () => {
  for (const [isFull, health, isShort] of [
    [false, {}, false],
    [false, { 2: 'NO_SPACE' }, false],
    [false, { 2: 'NO_SPACE', 3: 'ok' }, false],
    [false, { 2: 'NO_SPACE', 3: 'NO_SPACE' }, true],
    [true, {}, true],
    [true, { 2: 'NO_SPACE' }, true],
    [true, { 2: 'ok' }, false],
    [true, { 2: 'ok', 3: 'NO_SPACE' }, true],
  ] as const)
    assert.is(
      (await setUpLeader(3, isFull, health)).room.quorumLacksSpace,
      isShort,
      JSON.stringify([isFull, health]),
    );
});

test('transfers leadership from a full disk to the most up-to-date node with free space', async () => {
  assert.equal((await setUpLeader(5, true, { 2: 'ok', 3: 'ok', 4: 'NO_SPACE' })).transfers, [3]);
  assert.equal((await setUpLeader(5, false, { 2: 'ok', 3: 'ok' })).transfers, []);
});

test("discards the peers' disk space reports from an earlier term of leadership", async () => {
  const { room, pass } = await setUpLeader(3, false, { 2: 'NO_SPACE', 3: 'NO_SPACE' });
  assert.ok(room.quorumLacksSpace);
  pass(5_000);
  assert.not(room.quorumLacksSpace);
});

test.run();
