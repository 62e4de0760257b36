/** Tracks a node's health, including whether its disk accepts writes, and builds its status. */
import type { KvError } from '../errors.ts';
import type { Logger } from '../observability/logger.ts';
import { isLearnerOrJoining } from '../raft/configuration.ts';
import type { RaftCore } from '../raft/types.ts';
import type { EngineStats } from '../storage/engine/engine_port.ts';
import type { NodeStatus } from '../wire/messages/messages.ts';
import type { NodeStorage } from './directory/node_storage.ts';
import { failureReason, STOPPING, type StopReason } from './stop_reason.ts';

export interface HealthOptions {
  readonly storage: NodeStorage;
  readonly raft: RaftCore;
  readonly appliedIndex: () => number;
  readonly nowMs: () => number;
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
  readonly #startedMs: number;
  /** 'ok', or the code of the condition that blocks writes. */
  state = 'ok';
  /** Builds the error for aborted calls. Changes once, when the node fails. */
  endReason: StopReason = STOPPING;
  /** Metrics that other components add to the status. */
  readonly metrics: MetricsSource[] = [];
  #usingReserve = false;

  constructor(options: HealthOptions) {
    this.#options = options;
    this.#startedMs = options.nowMs();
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
    const { storage } = this.#options;
    const hasFreeSpace = storage.log.hasSpace(bytes) && !storage.engine.noSpace;
    this.#updateSpaceState(hasFreeSpace && !this.#usingReserve);
    return hasFreeSpace;
  }

  /** Called when the node starts or stops using its disk reserve (disk_reserve.ts). */
  reserveReleased(released: boolean): void {
    this.#usingReserve = released;
    if (released) this.#updateSpaceState(false);
    else this.hasSpace(0);
  }

  #updateSpaceState(hasFreeSpace: boolean): void {
    const { logger } = this.#options;
    if (hasFreeSpace !== (this.state === 'NO_SPACE') || this.state === 'CORRUPT') return;
    this.state = hasFreeSpace ? 'ok' : 'NO_SPACE';
    if (hasFreeSpace) logger.info('there is room on the disk again: writes go on');
    else
      logger.error(
        'the disk is full: no writes until there is room, but for deletes where a reserve is left',
      );
  }

  /** Total size of the tree, the memtables and the log. */
  get dataBytes(): number {
    const { engine, log } = this.#options.storage;
    const { tree, memtableBytes } = engine.stats();
    return tree.sizeBytes + memtableBytes + log.sizeBytes();
  }

  status(): NodeStatus {
    const { storage, raft, appliedIndex, nowMs, version, pid, rssBytes, endpoints } = this.#options;
    const { stateMachine, engine, identity, log } = storage;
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
      appliedIndex: appliedIndex(),
      revision: stateMachine.revision,
      compactRevision: stateMachine.compactRevision,
      version,
      uptimeMs: Math.round(nowMs() - this.#startedMs),
      rssBytes: rssBytes(),
      dataBytes: tree.sizeBytes + memtableBytes + log.sizeBytes(),
      health: this.state,
      alarms: stateMachine.alarms.list,
      endpoints,
      metrics: Object.assign(storageMetrics(stats), ...this.metrics.map((source) => source())),
    };
  }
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
