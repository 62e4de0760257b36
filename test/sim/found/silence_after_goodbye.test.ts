/**
 * Regression test (seed 3). A stopping node sent its clients a goodbye, then lost power with calls still
 * pending. Clients stopped monitoring a connection after a goodbye, so those calls hung forever despite their
 * timeouts.
 */

import * as assert from 'uvu/assert';
import { KvError } from '../../../src/foundation/errors.ts';
import { World } from '../../../src/sim/world.ts';
import { test } from '../../support/suite.ts';

/**
 * Starts a write on an isolated leader, which sends a goodbye and then stops responding. Returns the write's
 * error, if any.
 */
async function writeToStoppingLeader(world: World, afterwards: () => Promise<void>): Promise<unknown> {
  await world.start();
  const leader = world.leader()!.id;
  const { store } = world.client('writer');
  await store.put('first', '');
  const others = [...world.nodes.keys()].filter((id) => id !== leader);
  world.partition([leader], others);
  let failure: unknown;
  store.put('second', '', { timeoutMs: 1_500 }).catch((error: unknown) => {
    failure = error;
  });
  await world.sleep(20);
  void world.stop(leader);
  await world.sleep(20);
  assert.is(failure, undefined);
  for (const { name } of world.clients) world.setClientLink(name, leader, 'both', { blocked: true });
  await afterwards();
  return failure;
}

test('a pending call times out on schedule when its node sends GOAWAY and then hangs', async () => {
  const world = new World({ seed: 3, nodes: 3 });
  await world.run(async () => {
    const failure = await writeToStoppingLeader(world, () => world.sleep(3_000));
    assert.instance(failure, KvError);
    assert.is(failure instanceof KvError && failure.maybeApplied, true);
  });
  world.close();
});

test('closing the client ends calls on connections that have received GOAWAY', async () => {
  const world = new World({ seed: 3, nodes: 3 });
  await world.run(async () => {
    const failure = await writeToStoppingLeader(world, async () => {
      await world.clients.find(({ name }) => name === 'writer')?.close();
      await world.sleep(1);
    });
    assert.instance(failure, KvError);
  });
  world.close();
});

test.run();
