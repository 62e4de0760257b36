/**
 * Regression test for a simulator bug (seed 67). The simulator deleted the newest log file of a node that had
 * already lost its tree. A node cannot detect that loss, so the simulator must not inject it, but it mistook
 * the existing damage for proof that the loss was detectable. The node then lacked acknowledged entries,
 * which the leader never resent.
 */

import * as assert from 'uvu/assert';
import { World } from '../../../src/sim/world.ts';
import { test } from '../../support/suite.ts';
import { damageDisk } from '../harness/faults/disk_damage.ts';
import { describeDamages, findDamage } from '../harness/invariants/directory_check.ts';

const COMMON = { id: 0, atMs: 0, durationMs: 0, node: 1 };

test('the simulator deletes a log file only when the loss is detectable without the LSM tree', async () => {
  const config = { storage: { segmentSizeBytes: 64 * 1024, logRetainBytes: 128 * 1024 } };
  const world = new World({ seed: 67, nodes: 1, config });
  let taken = 0;
  await world.run(async () => {
    await world.start();
    const { store } = world.client('writer');
    // Write slowly, so that the node has time to truncate the log prefix that the tree holds.
    for (let i = 0; i < 300; i++) {
      await store.put(`key-${i}`, 'x'.repeat(3_000));
      await world.sleep(10);
    }
    world.crash(1, 'all');
    const { path } = world.node(1);
    await damageDisk(world.disk(1).memory, path, { ...COMMON, kind: 'lostTree' });
    assert.ok((await findDamage(world.disk(1).memory, path)).length > 0);
    for (const file of [0, 0.2, 0.4, 0.6, 0.8, 0.99]) {
      const disk = world.disk(1).memory.fork({ instant: true });
      const before = describeDamages(await findDamage(disk, path));
      const told = await damageDisk(disk, path, { ...COMMON, kind: 'lostFile', area: 'log', file });
      if (told === undefined) continue;
      taken++;
      assert.is.not(describeDamages(await findDamage(disk, path)), before, told);
    }
  });
  world.close();
  assert.ok(taken > 0, 'no file was taken at all');
});

test.run();
