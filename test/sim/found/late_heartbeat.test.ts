/** Regression test for leaders that lost their place although each pause was shorter than the timeout. */
import * as assert from 'uvu/assert';
import { World } from '../../../src/sim.ts';
import { test } from '../../support/suite.ts';

test('leaders that run for 10 ms in 700 are replaced once, for being slow, and not again', async () => {
  const raft = { tickMs: 50, heartbeatTicks: 2, electionTicks: 16 };
  const world = new World({ seed: 1, nodes: 3, config: { raft } });
  const run = world.run(async () => {
    await world.start();
    await world.client('writer').store.put('key', 'value');
    const leaders: number[] = [];
    let lift: (() => void) | undefined;
    for (let tick = 0; tick < 600; tick++) {
      const leader = world.leader();
      if (leader !== undefined && leader.id !== leaders.at(-1)) {
        leaders.push(leader.id);
        lift?.();
        lift = leader.process!.throttle(70, 10);
      }
      await world.sleep(raft.tickMs);
    }
    lift?.();
    assert.is(leaders.length, 2, leaders.join());
  });
  await run.finally(() => world.close());
});

test.run();
