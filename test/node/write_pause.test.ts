/** Bounds the pause that a client sees when the leader fails, with the default timers and in virtual time. */
import * as assert from 'uvu/assert';
import { parseConfig } from '../../src/foundation/settings/config.ts';
import { World } from '../../src/sim/world.ts';
import { test } from '../support/suite.ts';

const { raft, node } = parseConfig({});
const { tickMs, electionTicks, heartbeatTicks } = raft;
const config = {
  raft: { tickMs, electionTicks, heartbeatTicks },
  node: { requestTimeoutMs: node.requestTimeoutMs },
};

for (const [fault, limitMs] of [
  // Followers do not wait for the election timeout when the leader refuses connections.
  ['killed', tickMs * electionTicks],
  ['paused', 3_000],
] as const)
  test(`acknowledges a write within ${limitMs} ms when the leader is ${fault}`, async () => {
    for (const seed of [1, 2, 3]) {
      const world = new World({ seed, nodes: 3, config });
      const measure = async (): Promise<void> => {
        await world.start();
        const { store } = world.client('writer', { timeoutMs: 10_000 });
        for (let i = 0; i < 5; i++) await store.put('key', 'before');
        const { id } = world.leader()!;
        if (fault === 'killed') world.crash(id, 'process');
        else world.pause(id);
        const sinceMs = world.nowMs;
        await store.put('key', 'after');
        const pauseMs = world.nowMs - sinceMs;
        assert.ok(pauseMs > tickMs && pauseMs < limitMs, `seed ${seed}: ${pauseMs} ms`);
      };
      await world.run(measure, { maxEvents: 1_000_000, deadlineMs: 60_000 }).finally(() => world.close());
    }
  });

test.run();
