/**
 * Regression test: a removed node connected to a restarted member that had not yet applied the removal. The
 * member accepted the connection and no node ever dialed back, so the removed node campaigned forever instead
 * of stopping.
 */

import * as assert from 'uvu/assert';
import { silentLogger } from '../../src/foundation/observability/logger.ts';
import { parseConfig } from '../../src/foundation/settings/config.ts';
import { initialMemberIdentity } from '../../src/node/directory/bootstrap.ts';
import { KvorumNode } from '../../src/node/node.ts';
import type { Member } from '../../src/raft/types.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import type { StreamTransport } from '../../transports/stream_transport.ts';
import { freePorts } from '../support/free_ports.ts';
import { test } from '../support/suite.ts';
import { testPorts, useVirtualTime } from '../support/virtual_time.ts';
import { until } from '../support/waiting.ts';
import { tcpTransport } from '../transports/tcp_lab.ts';
import { LAB_CONFIG } from './cluster_lab.ts';
import { diskUntilCrash } from './disk_of_this_life.ts';

useVirtualTime({ paced: true });

const config = parseConfig(LAB_CONFIG);

function transportOf(id: number, clusterId: string, members: readonly Member[]): StreamTransport {
  const listen = members[id - 1]!.peerAddress;
  return tcpTransport({
    ...{ id, clusterId, listen, ports: testPorts },
    ...{ reconnectMinMs: 5, reconnectMaxMs: 40, refusedRetryMs: 100 },
  });
}

function startNode(id: number, disk: MemoryDisk, members: readonly Member[]): Promise<KvorumNode> {
  return KvorumNode.start({
    path: 'node',
    config,
    ports: testPorts,
    disk: diskUntilCrash(disk),
    logger: silentLogger,
    version: 'test',
    pid: id,
    rssBytes: () => 0,
    create: async () => initialMemberIdentity(testPorts.random, id, members, config.storage.tree),
    transport: ({ clusterId }) => transportOf(id, clusterId, members),
    endpoints: [members[id - 1]!.clientAddress],
    batching: 'io',
    onEnd: () => undefined,
  });
}

test('notifies a removed node even when its connection predates the removal', async () => {
  const ports = await freePorts(3);
  const members = ports.map((port, i) => ({
    id: i + 1,
    peerAddress: `127.0.0.1:${port}`,
    clientAddress: `client:${i + 1}`,
  }));
  const disks = [new MemoryDisk(), new MemoryDisk(), new MemoryDisk()] as const;
  const start = (id: 1 | 2 | 3): Promise<KvorumNode> => startNode(id, disks[id - 1]!, members);
  let nodes: KvorumNode[] = await Promise.all([start(1), start(2), start(3)]);
  const { clusterId } = nodes[0]!.identity;
  // Once the cluster has formed, a bare transport stands in for the third member.
  const third = transportOf(3, clusterId, members);
  try {
    await until(() => nodes.every(({ service }) => service.status().leader !== 0), 'a leader');
    await nodes.pop()!.stop();
    await until(
      () => nodes.some(({ service }) => service.status().role === 'leader'),
      'a leader of the others',
    );
    await nodes.find(({ service }) => service.status().role === 'leader')!.service.memberRemove(3);
    await until(
      () => nodes[0]!.service.status().appliedIndex === nodes[1]!.service.status().appliedIndex,
      'both to have applied it',
    );
    const before = nodes;
    nodes = [];
    for (const node of before) node.halt();
    for (const disk of disks) disk.crash('all', () => 0);

    // Without a peer, node 1 cannot know that the removal in its log is committed, so it accepts the
    // connection.
    nodes.push(await start(1));
    let connected = 0;
    let told = 0;
    await third.start({
      frame: () => undefined,
      connected: () => void connected++,
      removed: () => void told++,
    });
    third.setPeer(1, members[0]!.peerAddress);
    await until(() => connected === 1, 'the connection to be taken');
    assert.is(told, 0);

    nodes.push(await start(2));
    await until(() => told > 0, 'the removed node to be told');
  } finally {
    for (const node of nodes) node.halt();
    await third.close();
  }
});

test.run();
