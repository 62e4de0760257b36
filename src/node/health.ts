/** Tracks a node's health, including whether its disk accepts writes, and builds its status. */

import { KvError } from '../foundation/errors.ts';
import type { Logger } from '../foundation/observability/logger.ts';
import type { Ports } from '../foundation/ports.ts';
import type { Config } from '../foundation/settings/config.ts';
import { isLearnerOrJoining } from '../raft/configuration.ts';
import type { RaftCore } from '../raft/types.ts';
import { DISK_STALLED } from '../service/member_metrics.ts';
import { importMetrics } from '../service/unfinished_import.ts';
import type { EngineStats } from '../storage/engine/engine_port.ts';
import type { StoreMemory } from '../storage/process_memory.ts';
import type { NodeStatus } from '../wire/messages/messages.ts';
import type { NodeStorage } from './directory/node_storage.ts';
import { failureReason, STOPPING, type StopReason } from './stop_reason.ts';

/** Longer than the log's retry interval and than an idle attempt to reclaim space (disk_reserve.ts). */
const FULL_DISK_WAIT_MS = 3_000;
/** An upper bound on the size of an entry excluding its commands. */
const ENTRY_OVERHEAD_BYTES = 64 * 1024;

export interface HealthOptions {
  readonly config: Config;
  readonly ports: Ports;
  readonly logger: Logger;
  readonly version: string;
  readonly pid: number;
  readonly rssBytes: () => number;
  readonly endpoints: readonly string[];
  readonly embedded?: boolean | undefined;
  readonly metrics?: MetricsSource | undefined;
}

/** Supplies additional metrics for the node's status. */
export type MetricsSource = () => Readonly<Record<string, number>>;

export class Health {
  readonly #options: HealthOptions;
  readonly #storage: NodeStorage;
  readonly #raft: RaftCore;
  readonly #startedMs: number;
  /** 'ok', or the code of the condition that blocks writes. */
  state = 'ok';
  /** Whether work has waited too long for the disk (disk_watch.ts). Unlike `state`, it rejects no write. */
  isDiskStalled = false;
  /** Whether the stalled disk keeps this node from applying entries, while the others go on without it. */
  isLeftBehind = false;
  /** Builds the error for aborted calls. Changes once, when the node fails. */
  endReason: StopReason = STOPPING;
  /** Metrics that other components add to the status. */
  readonly metrics: MetricsSource[] = [];
  #isSpaceExhausted = false;
  /** When proposals began to wait for a full disk. */
  #fullSinceMs: number | undefined;

  constructor(options: HealthOptions, storage: NodeStorage, raft: RaftCore) {
    this.#options = options;
    this.#storage = storage;
    this.#raft = raft;
    this.#startedMs = options.ports.clock.monotonicMs();
    if (options.metrics !== undefined) this.metrics.push(options.metrics);
  }

  /** Records a permanent node failure. */
  markFailed(error: KvError): void {
    this.state = error.code;
    this.endReason = failureReason(error, this.#options.embedded === true);
  }

  /** Records that flushed data is corrupt or has been repaired. */
  setDamaged(isDamaged: boolean): void {
    if (isDamaged) this.state = 'CORRUPT';
    else if (this.state === 'CORRUPT') this.state = 'ok';
  }

  /** Whether the log can append `bytes` and memtables can flush. Also updates and logs the NO_SPACE state. */
  hasSpace(bytes: number): boolean {
    const { log, engine } = this.#storage;
    const hasFreeSpace = log.hasSpace(bytes) && !engine.noSpace;
    this.#updateSpaceState(hasFreeSpace && !this.#isSpaceExhausted);
    if (this.state === 'ok') this.#fullSinceMs = undefined;
    return hasFreeSpace;
  }

  /**
   * Whether queued proposals must wait, because flushes are behind or the log may yet get space for them.
   * @param writesNoKeys The proposals add nothing to a memtable, and need not wait for flushes.
   */
  isStalled(queuedBytes: number, writesNoKeys = false): boolean {
    const { config, ports } = this.#options;
    const { log, engine } = this.#storage;
    const largestEntry = Math.max(config.raft.maxAppendBytes, config.limits.maxCommandBytes);
    const bytes = Math.min(queuedBytes, largestEntry) + ENTRY_OVERHEAD_BYTES;
    const awaitsEngine = engine.behind && !engine.noSpace && !(writesNoKeys && engine.hasHeadroom);
    if (awaitsEngine || (!log.diskFull && !log.hasSpace(bytes))) return true;
    if (this.state !== 'ok' || !(engine.noSpace || (log.diskFull && !log.hasSpace(bytes)))) return false;
    // A merge or a log cut may free space. On a disk that stays full, proposals are rejected instead.
    const nowMs = ports.clock.monotonicMs();
    this.#fullSinceMs ??= nowMs;
    return nowMs - this.#fullSinceMs < FULL_DISK_WAIT_MS;
  }

  /** Called when the node cannot free enough space by itself, or has space again (disk_reserve.ts). */
  setSpaceExhausted(isExhausted: boolean): void {
    this.#isSpaceExhausted = isExhausted;
    if (isExhausted) this.#updateSpaceState(false);
    else if (this.state === 'NO_SPACE') this.hasSpace(0);
  }

  /** Returns the error for a write that lacks space. Its message is `onFullDisk` unless memory is short. */
  spaceError(onFullDisk: string): KvError {
    const cause = this.#storage.engine.memoryShortage;
    if (cause === undefined) return new KvError('NO_SPACE', onFullDisk);
    const message = `the memory for tables is exhausted, so writes are rejected: ${cause.message}`;
    return new KvError('NO_SPACE', message, { cause });
  }

  #updateSpaceState(hasFreeSpace: boolean): void {
    const { logger } = this.#options;
    if (hasFreeSpace !== (this.state === 'NO_SPACE') || this.state === 'CORRUPT') return;
    this.state = hasFreeSpace ? 'ok' : 'NO_SPACE';
    if (hasFreeSpace) logger.info('disk space is available again: accepting writes');
    else
      logger.error(
        this.spaceError(
          'the disk is full: writes are rejected until space is freed; deletes are accepted while reserved space remains',
        ).message,
      );
  }

  /** Total size of the tree, the memtables and the log. */
  get dataBytes(): number {
    const { engine, log } = this.#storage;
    const { tree, memtableBytes } = engine.stats();
    return tree.sizeBytes + memtableBytes + log.sizeBytes();
  }

  status(appliedIndex: number): NodeStatus {
    const { ports, version, pid, rssBytes, endpoints } = this.#options;
    const { stateMachine, engine, identity, log, memory } = this.#storage;
    const raft = this.#raft;
    const { configuration } = raft.status();
    const stats = engine.stats();
    const { tree, memtableBytes } = stats;
    return {
      id: identity.nodeId,
      clusterId: identity.clusterId,
      role: isLearnerOrJoining(configuration, identity.nodeId) ? 'learner' : raft.role,
      pid,
      term: raft.term,
      leader: raft.leader,
      commitIndex: raft.commitIndex,
      appliedIndex,
      revision: stateMachine.revision,
      compactRevision: stateMachine.compactRevision,
      version,
      uptimeMs: Math.round(ports.clock.monotonicMs() - this.#startedMs),
      rssBytes: rssBytes(),
      dataBytes: tree.sizeBytes + memtableBytes + log.sizeBytes(),
      health: this.state === 'ok' && this.isDiskStalled ? DISK_STALLED : this.state,
      alarms: stateMachine.alarms.list,
      endpoints,
      metrics: Object.assign(
        storageMetrics(stats),
        memoryMetrics(memory),
        importMetrics(stateMachine.imports.running !== undefined),
        ...this.metrics.map((source) => source()),
      ),
    };
  }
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
