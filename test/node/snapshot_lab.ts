/** Clusters with flushed data, for tests of snapshots on disks that have little space. */

import { randomBytes } from 'node:crypto';
import * as assert from 'uvu/assert';
import { silentLogger } from '../../src/foundation/observability/logger.ts';
import type { ConfigInput } from '../../src/foundation/settings/config.ts';
import type { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { sleep, until } from '../support/waiting.ts';
import { ClusterLab, type LabNode, WAIT_MS } from './cluster_lab.ts';

export const KIB = 1024;
export const MIB = 1024 * KIB;
export const VALUE_BYTES = 64 * KIB;
export const SPEEDUP = 10;
const labs: ClusterLab[] = [];

export const partsOf = ({ node }: LabNode) => node.parts.replication;
export const metricsOf = ({ node }: LabNode) => node.service.status().metrics;

export async function flush(node: LabNode): Promise<void> {
  const { engine, applier } = partsOf(node);
  await engine.checkpoint(applier.appliedIndex, applier.appliedTerm, applier.capture);
}

export async function cutLog(node: LabNode): Promise<void> {
  const { log, applier } = partsOf(node);
  await until(() => applier.appliedIndex === log.lastIndex(), 'the entries to be applied');
  const { appliedIndex } = applier;
  await flush(node);
  await log.roll();
  await log.cut(appliedIndex);
}

interface Setup {
  readonly count?: number;
  readonly storage?: ConfigInput['storage'];
  readonly raft?: ConfigInput['raft'];
  readonly speedup?: number;
  readonly value?: () => Uint8Array;
  readonly cutsLogs?: boolean;
}

export async function startWith(dataBytes: number, setup: Setup = {}) {
  const { count = 3, value = () => randomBytes(VALUE_BYTES), cutsLogs = true, raft = {} } = setup;
  const storage = { tableSizeBytes: MIB, ...setup.storage };
  const lab = await ClusterLab.start(count, { storage, raft }, new Map(), setup.speedup ?? SPEEDUP);
  labs.push(lab);
  const logged: string[] = [];
  lab.logger = { ...silentLogger, error: (message) => void logged.push(message) };
  const leader = await lab.leader();
  for (let i = 0; i < dataBytes / VALUE_BYTES; i++) await leader.store.put(`k/${i}`, value());
  await sleep(100);
  for (const node of lab.nodes.values()) await (cutsLogs ? cutLog(node) : flush(node));
  const [id = 0, other = 0] = [...lab.nodes.keys()].filter((one) => one !== leader.id);
  const limitDisks = (bytes: number): void => {
    for (const disk of lab.disks.values()) disk.capacityBytes = bytes;
  };
  /** Stops nodes, which then need a snapshot from the leader, but not from the others. */
  const leaveBehind = async (...ids: number[]): Promise<void> => {
    for (const one of ids) await lab.stopNode(one);
    for (const value of ['1', '2']) await leader.store.put('missed', value);
    await cutLog(leader);
  };
  return { lab, leader, id, other, disk: lab.disks.get(id)!, logged, limitDisks, leaveBehind };
}

export async function assertCatchesUp(lab: ClusterLab, node: LabNode): Promise<void> {
  const leader = await lab.leader();
  const { applier, pendingInstall } = partsOf(node);
  const isLevel = (): boolean => applier.appliedIndex >= partsOf(leader).raft.lastIndex && !pendingInstall();
  await until(isLevel, 'the node to catch up', WAIT_MS);
  const { revision, compactRevision } = leader.node.service.status();
  const request = { revision, compactRevision };
  assert.equal(await node.node.service.hash(request), await leader.node.service.hash(request));
}

/** Lets a leader send only the start of its snapshots. Returns a function that ends this. */
export function stallTransfers(leader: LabNode, afterBytes = MIB): () => void {
  const { snapshots } = partsOf(leader);
  const read = snapshots.read.bind(snapshots);
  snapshots.read = (index, offset, maxBytes) => read(index, offset, offset > afterBytes ? 0 : maxBytes);
  return () => {
    snapshots.read = read;
  };
}

export async function damageTable(disk: MemoryDisk, id: number): Promise<void> {
  const path = `node-${id}/tree/tables`;
  const file = `${path}/${(await disk.list(path))[0]}`;
  disk.cutShort(file, (await disk.readFile(file)).length - 1);
}

export async function stopLabs(): Promise<void> {
  for (const lab of labs.splice(0)) await lab.stop();
}
