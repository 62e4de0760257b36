/**
 * Tests in virtual time that leadership moves to the preferred node, infrequently and without disrupting
 * clients.
 */
import * as assert from 'uvu/assert';
import { LeaderPlacement, type LeaderPlacementOptions } from '../../src/node/background/leader_placement.ts';
import { priorityMetrics } from '../../src/service/member_metrics.ts';
import { World } from '../../src/sim/world.ts';
import { test } from '../support/suite.ts';

const SECOND = 1_000;
const LIMITS = { maxEvents: 20_000_000, deadlineMs: 1_000 * SECOND };

test('moves leadership to the available node with the highest priority without failing a write', async () => {
  const world = new World({ seed: 3, nodes: 3, config: { raft: { tickMs: 50 } } });
  try {
    for (const [id, priority] of [
      [1, 0],
      [2, 5],
      [3, 1],
    ] as const)
      world.changeSettings(id, { membership: { priority } });
    await world.run(async () => {
      await world.start();
      const { store } = world.client('client');
      let writing = true;
      let writes = 0;
      const writer = (async () => {
        for (; writing; writes++) {
          await store.put(`key-${writes}`, 'value');
          await world.sleep(100);
        }
      })();
      await world.until(() => world.leader()?.id === 2, 'the preferred leader', 90 * SECOND);

      world.crash(2);
      await world.until(() => (world.leader()?.id ?? 2) !== 2, 'another leader');
      await world.startNode(2);
      await world.sleep(25 * SECOND);
      assert.is.not(world.leader()!.id, 2, 'who has just come back waits');
      await world.until(() => world.leader()?.id === 2, 'the preferred leader again', 60 * SECOND);

      const { term } = world.leader()!.node!.service.status();
      await world.sleep(35 * SECOND);
      assert.is(world.leader()!.node!.service.status().term, term, 'and stays');
      writing = false;
      await writer;
      assert.ok(writes > 200);
    }, LIMITS);
  } finally {
    world.close();
  }
});

interface Peer {
  readonly id: number;
  readonly priority?: number;
  readonly health?: string;
  readonly match?: number;
  readonly state?: string;
  readonly applied?: number;
  readonly uptimeMs?: number;
}

/**
 * Runs leader placement with node 1 as leader, at the default priority unless given. Returns the time and
 * target of each transfer.
 */
function runPlacement(others: readonly Peer[], ledMs = 40 * SECOND, lookMs = 40 * SECOND, priority = 1) {
  const transfers: [atSeconds: number, to: number][] = [];
  let nowMs = 0;
  const commit = 10_000;
  const progress = others.map(({ id, match = commit, state = 'replicate' }) => ({
    ...{ id, match, state, next: match + 1, recentlyActive: true },
  }));
  const configuration = { voters: [1, ...others.map(({ id }) => id)], votersOutgoing: [] };
  const placement = new LeaderPlacement({
    raft: {
      term: 7,
      status: () => ({ lastIndex: commit, configuration, progress }),
      transferLeadership: (to: number) => transfers.push([nowMs / SECOND, to]) > 0,
    },
    clock: { monotonicMs: () => nowMs },
    priority,
    silence: { tenureMs: ledMs },
    statuses: {
      recent: others.map(
        ({ id, priority: its, health = 'ok', applied = commit, uptimeMs = 60 * SECOND }) => ({
          ...{ id, health, uptimeMs, commitIndex: commit, appliedIndex: applied },
          metrics: its === undefined ? {} : priorityMetrics(its),
        }),
      ),
    },
    schedule: () => undefined,
    info: () => undefined,
  } as unknown as LeaderPlacementOptions);
  for (; nowMs <= lookMs; nowMs += SECOND) placement.run();
  return { transfers, ranks: others.map(({ id }) => placement.rank(id)) };
}

test('transfers leadership by priority only to a healthy, up-to-date voter', () => {
  const sound = { id: 3, priority: 2 };
  assert.equal(runPlacement([{ id: 2, priority: 5 }, sound]).transfers, [[30, 2]]);
  for (const unsound of [
    { health: 'NO_SPACE' },
    { health: 'CORRUPT' },
    { match: 8_000 },
    { state: 'snapshot' },
    { applied: 8_000 },
    { uptimeMs: SECOND },
  ])
    assert.equal(
      runPlacement([{ id: 2, priority: 5, ...unsound }, sound]).transfers,
      [[30, 3]],
      JSON.stringify(unsound),
    );
  // Nodes of earlier releases report no priority and get the default.
  assert.equal(runPlacement([{ id: 2 }, { id: 3, priority: 0 }]).transfers, []);
  assert.equal(runPlacement([{ id: 2 }, { id: 3, priority: 0 }], 40 * SECOND, 40 * SECOND, 0).transfers, [
    [30, 2],
  ]);
  assert.equal(runPlacement([sound], 20 * SECOND).transfers, [], 'a new leader stays for a while');
  assert.equal(runPlacement([{ id: 2, health: 'CORRUPT' }, sound, { id: 4, priority: 0 }]).ranks, [0, 3, 1]);
});

test('backs off when a leadership transfer keeps failing', () => {
  const { transfers } = runPlacement([{ id: 2, priority: 2 }], 40 * SECOND, 2_000 * SECOND);
  assert.equal(
    transfers.map(([at]) => at),
    [30, 90, 210, 450, 930, 1_410, 1_890],
  );
});

test.run();
