/**
 * Wires together a node's replication components: Raft, the ready loop, proposals, reads, snapshots and the
 * applier.
 *
 * Components are constructed in dependency order. Circular dependencies use callbacks that run only after all
 * components exist.
 */
import type { KvError } from '../../foundation/errors.ts';
import { BoundedWarnings } from '../../foundation/observability/logger.ts';
import type { Tracer } from '../../foundation/observability/tracing/tracer.ts';
import { Raft } from '../../raft/raft.ts';
import type { Configuration } from '../../raft/types.ts';
import { clockMetrics } from '../../wire/messages/clock_status.ts';
import { MARK_BYTES } from '../../wire/messages/lineage.ts';
import type { NodeStorage } from '../directory/node_storage.ts';
import { Health } from '../health.ts';
import type { NodeOptions } from '../node_options.ts';
import { encodeNodeState } from '../node_state.ts';
import { GuardedTransport } from '../upgrade/guarded_transport.ts';
import { Waiters } from '../waiters.ts';
import { Applier } from './applier.ts';
import { ClockCheck } from './clock_check.ts';
import { Proposals, SlowWrites } from './proposals.ts';
import { ReadBarrier } from './read_barrier.ts';
import { ReadyLoop } from './ready_loop.ts';
import { Snapshots } from './snapshots.ts';
import { StoreClock } from './store_clock.ts';

/** An upper bound on the size of an entry excluding its commands. */
const ENTRY_OVERHEAD_BYTES = 64 * 1024;

/** Callbacks from the replication components to the node. */
interface ReplicationHooks {
  readonly configurationApplied: (configuration: Configuration, before: Configuration) => void;
  readonly roleChanged: () => void;
  /** Called just before the state machine is restored from a snapshot. */
  readonly beforeRestore: () => void;
  readonly onFailure: (error: KvError) => void;
  /**
   * Called when corrupt data is found. `blocksApply` is true if it prevents the next entry from being
   * applied.
   */
  readonly onDamage: (error: unknown, blocksApply: boolean) => void;
  /** Returns false while corruption leaves the local state incomplete (repair.ts). */
  readonly isIntact: () => boolean;
}

export class ReplicationParts {
  readonly transport: GuardedTransport;
  readonly raft: Raft;
  readonly health: Health;
  readonly proposals: Proposals;
  readonly applier: Applier;
  readonly reads: ReadBarrier;
  readonly waiters: Waiters = new Waiters();
  readonly snapshots: Snapshots;
  readonly readyLoop: ReadyLoop;
  readonly storeClock: StoreClock;
  readonly clockCheck: ClockCheck;
  readonly tracer: Tracer | undefined;

  constructor(options: NodeOptions, storage: NodeStorage, hooks: ReplicationHooks) {
    const { config, ports, logger } = options;
    const { engine, log, stateMachine, identity } = storage;
    const nowMs = (): number => ports.clock.monotonicMs();
    const tickMs = config.raft.tickMs;
    const fail = (error: unknown): void => this.readyLoop.fail(error);
    engine.onFailure = fail;
    engine.onDamage = (error) => {
      // A replay would need the records that cached overwrites skip.
      stateMachine.versionCache.suspend();
      hooks.onDamage(error, false);
    };
    log.onFailure = fail;
    storage.lineage.onFailure = fail;

    this.transport = new GuardedTransport(options.transport(identity), ports.timers);
    this.tracer = options.tracer;
    this.snapshots = new Snapshots({
      store: storage.snapshots,
      engine,
      log,
      timers: ports.timers,
      onInstalled: (index) => {
        this.proposals.rejectUpToSnapshot(index);
        this.readyLoop.syncPeers(this.raft.status().configuration);
      },
      onFailure: fail,
      onDamage: (error) => hooks.onDamage(error, false),
      isIntact: hooks.isIntact,
      info: (message, facts) => logger.info(message, facts),
      warn: (message, error) => logger.warn(message, { error }),
    });
    this.raft = new Raft({
      id: identity.nodeId,
      log,
      snapshots: this.snapshots,
      hardState: log.hardState,
      configuration: storage.appliedConfiguration,
      applied: storage.appliedIndex,
      electionTicks: config.raft.electionTicks,
      heartbeatTicks: config.raft.heartbeatTicks,
      maxAppendBytes: config.raft.maxAppendBytes,
      maxInflightBytes: config.raft.maxInflightBytes,
      maxUncommittedBytes: config.raft.maxUncommittedBytes,
      snapshotChunkBytes: config.raft.snapshotChunkBytes,
      random: () => ports.random.next(),
      termMark: () => ports.random.bytes(MARK_BYTES),
    });
    this.health = new Health({
      ...options,
      storage,
      raft: this.raft,
      appliedIndex: () => this.applier.appliedIndex,
      nowMs,
    });
    const largestEntry = Math.max(config.raft.maxAppendBytes, config.limits.maxCommandBytes);
    this.proposals = new Proposals({
      maxEntryBytes: config.raft.maxAppendBytes,
      maxPendingBytes: config.node.maxPendingBytes,
      limits: config.limits,
      propose: (entries) => this.raft.propose(entries),
      hasCapacity: (bytes) => this.health.hasSpace(bytes),
      isStalled: (queuedBytes) => {
        const bytes = Math.min(queuedBytes, largestEntry) + ENTRY_OVERHEAD_BYTES;
        // On a disk that stays full, proposals are rejected instead of stalled.
        if ((engine.behind && !engine.noSpace) || (!log.diskFull && !log.hasSpace(bytes))) return true;
        return this.health.awaitsSpace(bytes);
      },
      nowMs,
      slowWrites: new SlowWrites(config.log.slowCallMs, new BoundedWarnings(logger, ports.clock)),
    });
    this.applier = new Applier({
      engine,
      stateMachine,
      proposals: this.proposals,
      clock: ports.clock,
      timers: ports.timers,
      appliedIndex: storage.appliedIndex,
      appliedTerm: storage.appliedTerm,
      appliedConfiguration: storage.appliedConfiguration,
      captureState: (configuration) => encodeNodeState({ configuration, kv: stateMachine.captureState() }),
      onApplied: (index) => {
        this.readyLoop.onApplied(index);
        this.waiters.check();
      },
      onConfiguration: hooks.configurationApplied,
      onTerm: (entry) => storage.lineage.beginTerm(entry, this.applier),
      onFailure: fail,
      onDamage: (error) => hooks.onDamage(error, true),
    });
    this.reads = new ReadBarrier({
      readIndex: (context) => this.raft.readIndex(context),
      nowMs,
      timeoutMs: config.node.requestTimeoutMs,
      retryMs: config.raft.electionTicks * tickMs,
    });
    this.storeClock = new StoreClock(ports.clock, () => stateMachine.timeMs);
    const { storeClock } = this;
    this.clockCheck = new ClockCheck({ ...options, clock: ports.clock, storeClock, store: stateMachine });
    this.health.metrics.push(() => clockMetrics(this.clockCheck.status));
    this.readyLoop = new ReadyLoop({
      raft: this.raft,
      log,
      engine,
      transport: this.transport,
      applier: this.applier,
      proposals: this.proposals,
      reads: this.reads,
      snapshots: this.snapshots,
      clock: ports.clock,
      storeClock: this.storeClock,
      timers: ports.timers,
      batching: options.batching,
      restore: (state) => {
        hooks.beforeRestore();
        stateMachine.restore(state.kv);
      },
      onRoleChange: hooks.roleChanged,
      onFailure: hooks.onFailure,
    });
  }
}
