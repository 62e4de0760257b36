/**
 * Tests in virtual time that leadership moves to the preferred node, infrequently and without disrupting
 * clients.
 */
import * as assert from 'uvu/assert';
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

test.run();
