/**
 * Regression test (seeds 261 and 21083). Nodes lost power and were replaced one by one. A client with idle
 * connections, or with only one reachable node, did not refresh the member list for ten seconds. By then all
 * members that it knew were gone, and it hung forever although the cluster was healthy.
 */

import * as assert from 'uvu/assert';
import type { Store } from '../../../src/client/types/store_types.ts';
import { KvError } from '../../../src/foundation/errors.ts';
import { World } from '../../../src/sim/world.ts';
import { test } from '../../support/suite.ts';

/** Adds a new member, then removes node `id` and powers it off. */
async function replaceMember(world: World, id: number): Promise<void> {
  const joined = await world.addMember();
  const votes = (): readonly number[] =>
    world.leader()?.node?.parts.replication.raft.status().configuration.voters ?? [];
  await world.until(() => votes().includes(joined), 'the newcomer has a vote');
  while (votes().includes(id)) {
    await world.removeMember(id).catch((error: unknown) => {
      // Removal fails during another membership change or a leadership transfer. The loop retries.
      if (!(error instanceof KvError)) throw error;
    });
    await world.sleep(20);
  }
  world.crash(id, 'all');
}

/** Replaces all initial members within the client's ten-second member refresh interval. */
async function replaceAll(world: World): Promise<void> {
  const beganMs = world.nowMs;
  for (const id of [1, 2, 3]) await replaceMember(world, id);
  assert.ok(world.nowMs - beganMs < 8_000, `it took ${world.nowMs - beganMs} ms`);
}

/** Runs `body` with a client that can reach only node 1. */
async function withOneReachableNode(body: (world: World, store: Store) => Promise<void>): Promise<void> {
  const world = new World({ seed: 261, nodes: 3 });
  await world.run(async () => {
    await world.start();
    const { store } = world.client('client');
    await store.get('key');
    for (const id of [2, 3]) {
      world.setClientLink('client', id, 'to', { refused: true });
      world.resetClient('client', id);
    }
    await world.sleep(1_000);
    await body(world, store);
  });
  world.close();
}

test('an idle client learns the new members when all members that it knows are replaced', async () => {
  const world = new World({ seed: 21083, nodes: 3 });
  await world.run(async () => {
    await world.start();
    const { store } = world.client('client');
    await store.put('key', '1');
    await world.sleep(1_000);
    await replaceAll(world);
    assert.is((await store.put('key', '2')).revision, 3);
  });
  world.close();
});

test('a client that reaches only one node learns the new members when all are replaced', () =>
  withOneReachableNode(async (world, store) => {
    // Replace node 1 last, so that it can report the new members to the client.
    for (const id of [2, 3]) await replaceMember(world, id);
    await world.sleep(2_000);
    await replaceMember(world, 1);
    assert.is(await store.get('key'), undefined);
  }));

test('a watcher that reaches only one node gets later writes when all members are replaced', () =>
  withOneReachableNode(async (world, store) => {
    const seen: number[] = [];
    void (async () => {
      for await (const { revision } of store.watch()) seen.push(revision);
    })();
    for (const id of [2, 3]) await replaceMember(world, id);
    await world.sleep(2_000);
    await replaceMember(world, 1);
    await world.client('writer').store.put('key', 'value');
    await world.until(() => seen.length > 0, 'the watcher is told');
  }));

test.run();
