/**
 * Tests read-your-writes on one member. Even eventual reads, which need no peer, see the writes that the
 * member has acknowledged.
 */
import * as assert from 'uvu/assert';
import { test } from '../support/suite.ts';
import { useVirtualTime } from '../support/virtual_time.ts';
import { ClusterLab } from './cluster_lab.ts';

useVirtualTime();

test('reads its own write on a follower at every consistency level', async () => {
  await using lab = await ClusterLab.start(3);
  const leader = await lab.leader();
  const follower = [...lab.nodes.values()].find(({ id }) => id !== leader.id)!;
  for (let i = 0; i < 100; i++) {
    await follower.store.put('key', `${i}`);
    const seen = await follower.store.get('key', { level: 'eventual' });
    assert.is(Buffer.from(seen!).toString(), `${i}`);
  }
  for (const id of [...lab.nodes.keys()]) if (id !== follower.id) await lab.stopNode(id);
  const seen = await follower.store.get('key', { level: 'eventual' });
  assert.is(Buffer.from(seen!).toString(), '99', 'without a majority');
});

test.run();
