/** Regression test for a stop that threw the raw error of a later check, in place of the store's own. */
import * as assert from 'uvu/assert';
import { World } from '../../../src/sim.ts';
import { codeOrMessageOf } from '../../support/outcomes.ts';
import { test } from '../../support/suite.ts';

test('a stop fails with STORAGE_FAILED when the disk goes offline during it', async () => {
  const world = new World({ seed: 1, nodes: 1 });
  const run = world.run(async () => {
    await world.start();
    await world.client('writer').store.put('key', 'value');
    world.disk(1).memory.crashAt(1);
    assert.is(await codeOrMessageOf(world.stop(1)), 'STORAGE_FAILED');
  });
  await run.finally(() => world.close());
});

test.run();
