/**
 * Starts the single node of an embedded store.
 *
 * Invariant: the node's own timers do not keep the process alive; those of pending calls do.
 */

import { MemoryNetwork } from '../../transports/memory.ts';
import type { KvError } from '../foundation/errors.ts';
import type { Logger } from '../foundation/observability/logger.ts';
import { withTimerBoundary } from '../foundation/observability/timer_boundary.ts';
import type { Clock } from '../foundation/ports.ts';
import { residentBytes } from '../foundation/process/process_usage.ts';
import { unrefPorts } from '../foundation/real_ports.ts';
import type { Config } from '../foundation/settings/config.ts';
import { VERSION } from '../foundation/version.ts';
import { singleNodeIdentity } from '../node/directory/bootstrap.ts';
import { KvorumNode, refuseMember } from '../node/node.ts';
import type { NodeOptions } from '../node/node_options.ts';
import { hasNoPeers } from '../raft/configuration.ts';
import type { Disk } from '../storage/disk/disk.ts';
import type { NodeDisk } from '../storage/disk/node_disk.ts';
import type { MemtablePublisher } from '../storage/threads/memtable_publisher.ts';
import type { EmbeddedBackup } from './embedded_backup.ts';
import type { OpenSettings } from './open_options.ts';

/** `open` fails after this long without progress. */
export const OPEN_NO_PROGRESS_MS = 60_000;
const ADDRESS = 'embedded:0';

export interface EmbeddedNodeOptions extends Pick<NodeOptions, 'givenNodeSettings'> {
  readonly path: string;
  readonly disk: Disk;
  readonly config: Config;
  readonly logger: Logger;
  /** Replaces the system's clock. */
  readonly clock?: Clock | undefined;
  /** The memory shared with reader threads. */
  readonly publisher?: MemtablePublisher | undefined;
  /** Also refuses a sole voter that has learners, and a node whose log adds members. */
  readonly refusesMember?: boolean | undefined;
}

/**
 * Resolves once the node leads and has applied its log.
 * @throws KvError LOCKED, CORRUPT, NO_SPACE, TREE_UNAVAILABLE
 */
export async function startEmbeddedNode(options: EmbeddedNodeOptions): Promise<KvorumNode> {
  const { path, disk, config, logger, publisher } = options;
  const ports = { ...unrefPorts(), ...(options.clock && { clock: options.clock }) };
  let fatalError: KvError | undefined;
  const node = await KvorumNode.start({
    path,
    config,
    givenNodeSettings: options.givenNodeSettings,
    ports,
    guardedTimers: withTimerBoundary(ports, logger).timers,
    disk,
    logger,
    version: VERSION,
    pid: process.pid,
    rssBytes: residentBytes,
    create: async () =>
      singleNodeIdentity(ports.random, { peerAddress: ADDRESS, clientAddress: ADDRESS }, config.storage.tree),
    transport: (identity) => new MemoryNetwork({ ports }).transport(identity.nodeId),
    endpoints: [],
    batching: 'turn',
    embedded: true,
    publisher,
    onEnd: (error) => {
      fatalError = error;
    },
  });
  try {
    if (options.refusesMember) await replayAlone(node);
    await node.whenApplied(OPEN_NO_PROGRESS_MS);
    await node.beginExpiry();
    // Reader threads read the tables directly, and would see the expired keys.
    if (publisher !== undefined) await node.expiryBacklog;
  } catch (error) {
    await node.stop();
    throw fatalError ?? error;
  }
  return node;
}

/** Imports the archiver only for a store that has a backup. @throws KvError as `restartableBackup` */
export async function backupOf(settings: OpenSettings): Promise<EmbeddedBackup | undefined> {
  const { backup } = settings.options;
  if (backup === undefined) return undefined;
  return (await import('./embedded_backup.ts')).restartableBackup(backup, settings);
}

/** Returns what a store that was never closed does at exit, while it has a node. */
export function atExit(
  own: () => { readonly node: KvorumNode; readonly disk: NodeDisk } | undefined,
  backup: EmbeddedBackup | undefined,
): { settle(): Promise<void>; leave(): void } {
  return {
    async settle() {
      await backup?.settle();
      await own()?.node.settle();
    },
    leave() {
      own()?.node.parts.storage.log.drain();
      own()?.disk.removeLockFiles();
    },
  };
}

/** Resolves when the node has replayed its log alone. The log may add members, so this checks throughout. */
async function replayAlone(node: KvorumNode): Promise<void> {
  const { raft } = node.parts.replication;
  await node.whenApplied(OPEN_NO_PROGRESS_MS, () => !hasNoPeers(raft.status().configuration, raft.id));
  refuseMember(raft.status().configuration, raft.id, hasNoPeers);
}
