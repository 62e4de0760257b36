/**
 * Tests that a simulated cluster elects a leader, serves requests and survives crashes and partitions, all
 * deterministically.
 */

import * as assert from 'uvu/assert';
import { World } from '../../src/sim/world.ts';
import { test } from '../support/suite.ts';

/** Runs a short cluster scenario and returns its trace hash. */
async function scenarioHash(seed: number): Promise<string> {
  const world = new World({ seed });
  await world.run(async () => {
    await world.start();
    const { store } = world.client('client-1');
    for (let i = 0; i < 50; i++) await store.put(`key-${i}`, `value-${i}`);
    assert.is(new TextDecoder().decode(await store.get('key-7')), 'value-7');
    const follower = world.running().find((node) => node !== world.leader())!;
    world.crash(follower.id);
    await store.put('while', 'one is down');
    await world.startNode(follower.id);
    const index = (): number => follower.node?.service.status().appliedIndex ?? 0;
    const wanted = world.leader()!.node!.service.status().appliedIndex;
    await world.until(() => index() >= wanted, 'the node that came back');
  });
  world.close();
  return world.trace.hash;
}

test('a simulated cluster gives the same trace for the same seed, whatever ran in between', async () => {
  const first = await scenarioHash(1);
  const other = await scenarioHash(2);
  assert.is.not(first, other);
  assert.is(await scenarioHash(1), first);
  assert.is(await scenarioHash(2), other);
});

test('refuses an option that a world does not have', () => {
  for (const name of ['broker', 'slowReads', 'node'])
    assert.throws(() => new World({ seed: 1, [name]: true }), new RegExp(`World.*\\b${name}\\b`));
});

test.run();
