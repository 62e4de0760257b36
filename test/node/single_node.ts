/** Starts a single-node cluster on a memory disk, with a store over its service. */

import { createStore } from '../../src/client/store.ts';
import type { Store } from '../../src/client/types/store_types.ts';
import { EmbeddedChannel } from '../../src/embedded/embedded_channel.ts';
import type { KvError } from '../../src/foundation/errors.ts';
import { silentLogger } from '../../src/foundation/observability/logger.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';
import { type ConfigInput, parseConfig } from '../../src/foundation/settings/config.ts';
import { singleNodeIdentity } from '../../src/node/directory/bootstrap.ts';
import { KvorumNode } from '../../src/node/node.ts';
import type { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { MemoryNetwork } from '../../transports/memory.ts';

const MIB = 1024 * 1024;

interface SingleNode {
  readonly node: KvorumNode;
  readonly store: Store;
  readonly ended: () => KvError | undefined;
}

export async function startSingleNode(
  disk: MemoryDisk,
  config: ConfigInput = {},
  batching: 'turn' | 'io' = 'turn',
  { ports = realPorts(), embedded = false } = {},
): Promise<SingleNode> {
  const parsed = parseConfig({
    ...config,
    storage: {
      durability: 'os',
      memtableSizeBytes: MIB,
      segmentSizeBytes: MIB,
      preallocateBytes: 64 * 1024,
      ...config.storage,
    },
  });
  let ended: KvError | undefined;
  const address = 'lone:0';
  const node = await KvorumNode.start({
    path: 'node',
    config: parsed,
    ports,
    disk,
    logger: silentLogger,
    version: 'test',
    pid: 1,
    rssBytes: () => 0,
    create: async () =>
      singleNodeIdentity(ports.random, { peerAddress: address, clientAddress: address }, parsed.storage.tree),
    transport: (identity) => new MemoryNetwork({ ports }).transport(identity.nodeId),
    endpoints: [],
    batching,
    embedded,
    onEnd: (error) => {
      ended = error;
    },
  });
  await node.whenLed(10_000);
  await node.whenApplied(10_000);
  const store = createStore({
    channel: new EmbeddedChannel(node.service, () => node.stop()),
    limits: parsed.limits,
    ports,
    maxSessionResults: parsed.limits.maxSessionResults,
  });
  return { node, store, ended: () => ended };
}
