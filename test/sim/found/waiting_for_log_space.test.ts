/**
 * Regression test (seed 158, five nodes, full disks). While the log allocated space for a proposal, the ready
 * loop polled on every event loop turn. This kept a CPU busy until the disk finished.
 */

import * as assert from 'uvu/assert';
import { World } from '../../../src/sim/world.ts';
import { test } from '../../support/suite.ts';

test('a leader waits for log space without busy-looping', async () => {
  const world = new World({ seed: 158, nodes: 1 });
  await world.run(async () => {
    await world.start();
    const { store } = world.client('writer');
    await store.put('first', '');
    // With this little free space, the log allocates space before it writes.
    world.disk(1).memory.capacityBytes = 32 * 1024 * 1024;
    await world.sleep(1_500);
    const before = world.scheduler.events;
    await Promise.all(Array.from({ length: 20 }, (_, i) => store.put(`large-${i}`, 'x'.repeat(60_000))));
    const events = world.scheduler.events - before;
    assert.ok(events < 5_000, `${events} events for twenty writes`);
  });
  world.close();
});

test.run();
