/** A pattern runs on time as soon as a wrong wall clock is corrected, whatever happened meanwhile. */
import * as assert from 'uvu/assert';
import { type Queue, queue } from '../../../src/layers/queue.ts';
import { SIM_EPOCH_MS } from '../../../src/sim/core/sim_process.ts';
import { World } from '../../../src/sim/world.ts';
import { test } from '../../support/suite.ts';

const HOUR_MS = 3_600_000;
const EACH_SECOND = { cron: '* * * * * *' };

/** Sets all clocks this many hours ahead, and waits. */
type StepClocks = (hours: number, forMs?: number) => Promise<void>;

async function checkAfter(nodes: number, scene: (jobs: Queue<string>, step: StepClocks) => Promise<void>) {
  const world = new World({ seed: 1, nodes });
  const step: StepClocks = (hours, forMs = 2_500) => {
    for (const id of world.nodes.keys()) world.setClock(id, { offsetMs: hours * HOUR_MS });
    return world.sleep(forMs);
  };
  const ids: string[] = [];
  await world.run(async () => {
    await world.start();
    const jobs = queue<string>(world.client('a').store, 'jobs');
    jobs.work(({ id }) => void ids.push(id));
    await scene(jobs, step);
    await step(0, 3_000);
  });
  const lastMs = SIM_EPOCH_MS + Math.floor((world.nowMs - 100) / 1_000) * 1_000;
  world.close();
  assert.ok(ids.includes(`tick@${lastMs}`), `no run for ${lastMs} among ${ids.join()}`);
  assert.is(new Set(ids).size, ids.length);
}

for (const forMs of [1, 2_500])
  test(`runs on time when the schedule was created ${forMs} ms before a clock went back`, () =>
    checkAfter(3, async (jobs, step) => {
      await step(2, 100);
      await jobs.schedule('tick', '', EACH_SECOND);
      await step(2, forMs);
    }));

for (const hours of [
  [3, 1],
  [3, 0, 1],
  [1, -1, 2, -2, 5, 3, 4, -3],
])
  test(`runs on time when the clock was off by ${hours.join(', then ')} hours`, () =>
    checkAfter(3, async (jobs, step) => {
      await jobs.schedule('tick', '', EACH_SECOND);
      for (const offset of [0, ...hours]) await step(offset);
    }));

test('runs on time when an interval becomes a pattern while the store clock is ahead', () =>
  checkAfter(1, async (jobs, step) => {
    await jobs.schedule('tick', '', { everyMs: 700 });
    await step(2);
    await step(0, 1);
    await jobs.schedule('tick', '', EACH_SECOND);
  }));

test.run();
