/** Tests a new node while it catches up through configurations that are older than its own membership. */
import * as assert from 'uvu/assert';
import { silentLogger } from '../../src/foundation/observability/logger.ts';
import { startAutoPromotion } from '../../src/server/joining.ts';
import type { Service } from '../../src/service/service.ts';
import { ClusterLab } from '../node/cluster_lab.ts';
import { test } from '../support/suite.ts';
import { useVirtualTime } from '../support/virtual_time.ts';
import { sleep, until } from '../support/waiting.ts';

useVirtualTime();

test('reports a slowly joining node as a learner and promotes it once it has caught up', async () => {
  await using lab = await ClusterLab.start(1, { raft: { maxAppendBytes: 65_536, maxInflightBytes: 65_536 } });
  const leader = await lab.leader();
  await lab.join(leader);
  for (let i = 0; i < 12; i++) await leader.store.put(`key${i}`, new Uint8Array(60_000));
  const added = await leader.node.service.memberAdd({ peerAddress: 'memory:3', clientAddress: 'client:3' });
  lab.network.setLink(1, 3, { delayMs: 100 });
  const { node, ports } = await lab.startAddedNode(3, added, true);
  const promotion = startAutoPromotion(node, ports, silentLogger);
  const configuration = () => node.parts.replication.raft.status().configuration;

  await until(() => configuration().lastId === 2, 'the configuration from before node 3');
  lab.network.setLink(1, 3, { held: true });
  await sleep(2_000);
  assert.is(configuration().lastId, 2);
  const roleWhileBehind = node.service.status().role;

  lab.network.setLink(1, 3, {});
  await until(() => configuration().voters.includes(3), 'the promotion');
  promotion.stop();
  assert.equal([roleWhileBehind, node.service.status().role], ['learner', 'follower']);
});

test('a slowly joining node follows a leader that its configuration does not list yet', async () => {
  await using lab = await ClusterLab.start(1, { raft: { maxAppendBytes: 65_536, maxInflightBytes: 65_536 } });
  const founder = await lab.leader();
  await lab.join(founder);
  for (let i = 0; i < 60; i++) await founder.store.put(`key${i}`, new Uint8Array(60_000));
  const leader = await lab.join(founder);
  await sleep(1_000);
  await founder.node.service.memberPromote(leader.id);
  await founder.node.service.moveLeader(leader.id);
  const { revision } = await leader.store.put('last', 'one');
  lab.network.setLink(leader.id, 4, { delayMs: 200 });
  const { node } = await lab.join(leader);

  await sleep(7_000);
  assert.is(node.parts.replication.raft.status().configuration.lastId, 2);
  const service: Service = node.service;
  const { members } = await service.memberUpdate(4, { clientAddress: 'elsewhere:4' });
  assert.is(members.at(-1)?.clientAddress, 'elsewhere:4');
  await until(() => node.service.status().revision >= revision, 'the node to catch up');
});

test.run();
