/**
 * Builds the status that a node gives to its clients and peers, as `kvorum status` shows it: its Raft
 * position, revision, health and metrics. `statusOf` collects these from the node's parts, and does no I/O.
 */
import { isLearnerOrJoining } from '../../raft/configuration.ts';
import type { RaftCore } from '../../raft/types.ts';
import { conditionMetrics, healthOf } from '../../service/condition.ts';
import { paceMetrics, priorityMetrics, spaceMetrics } from '../../service/member_metrics.ts';
import { importMetrics } from '../../service/unfinished_import.ts';
import type { EngineStats } from '../../storage/engine/engine_port.ts';
import type { StoreMemory } from '../../storage/process_memory.ts';
import type { NodeStatus } from '../../wire/messages/messages.ts';
import { RESUME_SHARE } from '../condition/assess.ts';
import type { Facts } from '../condition/facts.ts';
import type { NodeStorage } from '../directory/node_storage.ts';
import type { MetricsSource, NodeOptions } from '../node_options.ts';
import type { Health } from './health.ts';
import type { LogRoom } from './log_room.ts';

interface StatusParts {
  readonly options: NodeOptions;
  readonly storage: NodeStorage;
  readonly raft: RaftCore;
  readonly health: Health;
  readonly logRoom: LogRoom;
  readonly applier: { readonly appliedIndex: number };
  readonly startedMs: number;
  readonly metrics: readonly MetricsSource[];
}

/** The total size of the tree, the memtables and the log. */
export function dataBytesOf({ engine, log }: NodeStorage, stats = engine.stats()): number {
  return stats.tree.sizeBytes + stats.memtableBytes + log.sizeBytes();
}

/** Returns the size of the largest tree with which the node would accept writes, if it had no other data. */
export function usableBytesOf(
  { engine, log }: NodeStorage,
  { space }: Facts,
  stats = engine.stats(),
): number | undefined {
  if (space === undefined) return undefined;
  const allBytes = space.freeBytes + space.reserveBytes + stats.tree.sizeBytes + log.sizeBytes();
  return Math.max(0, allBytes - (1 + RESUME_SHARE) * space.neededBytes);
}

export function statusOf(parts: StatusParts): NodeStatus {
  const { options, storage, raft, health } = parts;
  const { stateMachine, engine, identity, memory } = storage;
  const { facts, condition } = health;
  const stats = engine.stats();
  return {
    id: identity.nodeId,
    clusterId: identity.clusterId,
    role: isLearnerOrJoining(raft.status().configuration, identity.nodeId) ? 'learner' : raft.role,
    pid: options.pid,
    term: raft.term,
    leader: raft.leader,
    commitIndex: raft.commitIndex,
    appliedIndex: parts.applier.appliedIndex,
    revision: stateMachine.revision,
    compactRevision: stateMachine.compactRevision,
    version: options.version,
    uptimeMs: Math.round(options.ports.clock.monotonicMs() - parts.startedMs),
    rssBytes: options.rssBytes(),
    dataBytes: dataBytesOf(storage, stats),
    health: healthOf(condition, facts.failureCode),
    alarms: stateMachine.alarms.list,
    endpoints: options.endpoints,
    metrics: Object.assign(
      storageMetrics(stats),
      memoryMetrics(memory),
      importMetrics(stateMachine.imports.running !== undefined),
      conditionMetrics(condition),
      paceMetrics(facts),
      spaceMetrics(parts.logRoom.budget.roomBytes, usableBytesOf(storage, facts, stats)),
      priorityMetrics(facts.priority),
      options.metrics?.(),
      ...parts.metrics.map((source) => source()),
    ),
  };
}

function memoryMetrics(memory: StoreMemory): Record<string, number> {
  const metrics: Record<string, number> = { memory_budget_bytes: memory.plan.memoryBytes };
  for (const { part, heldBytes, limitBytes } of memory.usage()) {
    metrics[`memory_${part}_held_bytes`] = heldBytes;
    metrics[`memory_${part}_limit_bytes`] = limitBytes;
  }
  return metrics;
}

function storageMetrics({
  memtableBytes,
  frozenMemtables,
  writeLimitBytesPerSecond,
  tree,
}: EngineStats): Record<string, number> {
  const metrics: Record<string, number> = {
    storage_memtable_bytes: memtableBytes,
    storage_frozen_memtables: frozenMemtables,
    storage_tree_records: tree.recordCount,
    storage_tree_bytes: tree.sizeBytes,
  };
  if (Number.isFinite(writeLimitBytesPerSecond))
    metrics['storage_write_limit_bytes_per_second'] = writeLimitBytesPerSecond;
  for (const [name, value] of Object.entries(tree.metrics ?? {})) metrics[`storage_${name}`] = value;
  return metrics;
}
