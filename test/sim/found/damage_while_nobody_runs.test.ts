/**
 * Regression test for a simulator bug (seed 22410). The simulator consulted only running nodes to decide
 * which disks it may damage. With all nodes down it damaged two of three logs, which no consensus protocol
 * tolerates, and the cluster never recovered.
 */

import * as assert from 'uvu/assert';
import { World } from '../../../src/sim/world.ts';
import { test } from '../../support/suite.ts';
import type { FaultStep } from '../harness/faults/fault_plan.ts';
import { Hazards } from '../harness/faults/hazards.ts';

function bitRotStep(id: number, node: number): FaultStep {
  return {
    kind: 'bitRot',
    id,
    atMs: 100 + id,
    durationMs: 10,
    node,
    area: 'log',
    file: 0,
    place: 0.1,
    mask: 4,
  };
}

test('the simulator keeps its limit on corrupted nodes while all nodes are down', async () => {
  const world = new World({ seed: 22410, nodes: 3, record: true });
  const hazards = new Hazards(world);
  await world.run(async () => {
    await hazards.start({ version: 1, steps: [] });
    const { store } = world.client('client');
    for (let i = 0; i < 20; i++) await store.put(`key-${i}`, 'value');
    hazards.faults.start({
      version: 1,
      steps: [
        { kind: 'crashAll', id: 0, atMs: 0, durationMs: 500, loss: 'none' },
        bitRotStep(1, 3),
        bitRotStep(2, 2),
        bitRotStep(3, 1),
      ],
    });
    await world.sleep(400);
    assert.equal(world.running(), []);
    const told = world.trace.events
      .map(({ label }) => label)
      .filter((label) => /flipped|no bitRot/.test(label));
    assert.is(told.length, 3);
    assert.match(told[0]!, 'of node-3/log/');
    for (const second of told.slice(1))
      assert.match(second, '1 of 3 voters may be damaged at once, and node 3 is already');
    assert.is((await store.get('key-7', { timeoutMs: 20_000 }))?.length, 5);
  });
  assert.equal(hazards.checks.violations, []);
  world.close();
});

test.run();
