/**
 * Regression test (seed 1034, five nodes). While one node was down, another was replaced and the new member
 * became leader. The returning node had no address for that leader, so its responses were dropped and it
 * never caught up. With one more node down the cluster lost its quorum, although a majority was running and
 * connected.
 */

import * as assert from 'uvu/assert';
import { World } from '../../../src/sim/world.ts';
import { test } from '../../support/suite.ts';

test('a node that was down when the current leader joined catches up and counts toward quorum', async () => {
  const world = new World({ seed: 1034, nodes: 3 });
  await world.run(async () => {
    await world.start();
    const { store } = world.client('client');
    await store.put('a', '1');
    const away = world.running().find((node) => node !== world.leader())!.id;
    world.crash(away, 'all');
    const joined = await world.addMember();
    const votes = (): readonly number[] =>
      world.leader()?.node?.parts.replication.raft.status().configuration.voters ?? [];
    await world.until(() => votes().includes(joined), 'the newcomer has a vote');
    await world.until(() => world.leader() !== undefined, 'a leader');
    while (world.leader()?.id !== joined) {
      await world.admin().moveLeader(joined);
      await world.sleep(100);
    }
    await store.put('b', '2');
    const node = await world.startNode(away);
    const reached = world.leader()!.node!.service.status().commitIndex;
    await world.until(() => node.service.status().appliedIndex >= reached, 'it catches up', 5_000);
    // After this crash, the quorum of three out of four voters needs the returning node.
    const other = world.running().find(({ id }) => id !== away && id !== joined)!.id;
    world.crash(other, 'all');
    await store.put('c', '3', { timeoutMs: 5_000 });
    assert.is(node.service.status().leader, joined);
  });
  world.close();
});

test.run();
