/** Runs the simulator's burst on clusters of each size, under the invariants. */
import * as assert from 'uvu/assert';
import { World } from '../../src/sim/world.ts';
import { test } from '../support/suite.ts';
import { runBurst } from './harness/faults/burst.ts';
import { NO_FAULTS } from './harness/faults/fault_plan.ts';
import { Hazards } from './harness/faults/hazards.ts';

for (const [seed, nodes] of [3, 3, 3, 3, 3, 3, 1, 2, 5].entries())
  test(`recovers from a burst that fills small disks (${nodes} nodes, seed ${seed})`, async () => {
    const world = new World({ seed, nodes });
    const hazards = new Hazards(world);
    try {
      await world.run(async () => {
        await hazards.start(NO_FAULTS);
        await runBurst(hazards, undefined);
      });
      assert.is(hazards.faults.counts['burst'], 1);
    } finally {
      world.close();
    }
  });

test.run();
