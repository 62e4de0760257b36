/**
 * Constructs and connects the parts that make one copy of the replicated store: Raft, the ready loop,
 * proposals, the applier and snapshots, all over a node's storage.
 *
 * The rest of the node reaches those parts through the `Replicator`. Each call and background job lists the
 * ones that it needs in its type: `Uses<'raft' | 'health'>` gives it those two parts and the settings.
 *
 * Invariant: the order in the constructor matters. Some parts receive the half-built replicator as their
 * options, as in `new LogRoom(this)`, so the fields that such a part's constructor reads must be set first.
 */

import { KvError } from '../../foundation/errors.ts';
import type { Logger } from '../../foundation/observability/logger.ts';
import { BoundedWarnings } from '../../foundation/observability/logger.ts';
import type { Tracer } from '../../foundation/observability/tracing/tracer.ts';
import type { Clock, Ports, Timers } from '../../foundation/ports.ts';
import type { Config } from '../../foundation/settings/config.ts';
import type { PlainCommand } from '../../kv/model/command.ts';
import type { StateMachine } from '../../kv/state_machine.ts';
import { isSoleVoter } from '../../raft/configuration.ts';
import { Raft } from '../../raft/raft.ts';
import type { CallOptions } from '../../service/service.ts';
import { shortageMetrics } from '../../service/snapshot_space.ts';
import { asCluster } from '../../wire/commands/as_user.ts';
import { encodeCommand } from '../../wire/commands/command_codec.ts';
import { clockMetrics } from '../../wire/messages/clock_status.ts';
import { MARK_BYTES } from '../../wire/messages/lineage.ts';
import type { NodeStatus } from '../../wire/messages/messages.ts';
import { initialFacts } from '../condition/facts.ts';
import { SnapshotPace } from '../condition/snapshot_pace.ts';
import type { NodeStorage } from '../directory/node_storage.ts';
import type { MetricsSource, NodeOptions } from '../node_options.ts';
import { GuardedTransport } from '../upgrade/guarded_transport.ts';
import { Waiters } from '../waiters.ts';
import type { Applier } from './applier.ts';
import { CatchUpThrottle } from './catch_up_throttle.ts';
import { ClockCheck } from './clock_check.ts';
import { Health } from './health.ts';
import { LogRoom } from './log_room.ts';
import { statusOf } from './node_status.ts';
import { PinnedRevisions } from './pinned_revisions.ts';
import { Proposals, SlowWrites } from './proposals.ts';
import { ReadBarrier } from './read_barrier.ts';
import { type LoopListener, ReadyLoop } from './ready_loop.ts';
import { SingleNodeWriter } from './single_node_writer.ts';
import type { SnapshotListener } from './snapshot_host.ts';
import { Snapshots } from './snapshots.ts';
import { StoreClock } from './store_clock.ts';

/** The callbacks through which the replicator reports to the node and queries it. */
type ReplicatorListener = LoopListener & SnapshotListener;

type Settings = 'options' | 'config' | 'electionTimeoutMs' | 'ports' | 'clock' | 'timers' | 'logger';
/**
 * The subset of the replicator that a call handler or background job may use. For example, `Uses<'raft'>` has
 * the field `raft`. Every subset also has the settings, the ports, `checkOpen`, `deadline` and `fail`.
 */
export type Uses<Part extends keyof Replicator> = Pick<
  Replicator,
  Part | Settings | 'checkOpen' | 'deadline' | 'fail'
>;

export class Replicator {
  readonly options: NodeOptions;
  readonly listener: ReplicatorListener;
  readonly config: Config;
  readonly ports: Ports;
  readonly clock: Clock;
  readonly timers: Timers;
  readonly logger: Logger;
  readonly tracer: Tracer | undefined;
  readonly batching: NodeOptions['batching'];
  readonly storage: NodeStorage;
  readonly log: NodeStorage['log'];
  readonly engine: NodeStorage['engine'];
  readonly stateMachine: StateMachine;
  readonly waiters: Waiters = new Waiters();
  readonly transport: GuardedTransport;
  readonly snapshots: Snapshots;
  readonly raft: Raft;
  readonly health: Health;
  /** Throws if the node is stopping, has failed or was removed. */
  readonly checkOpen: () => void;
  readonly logRoom: LogRoom;
  /** Functions that add metrics to the node's status. */
  readonly metrics: MetricsSource[] = [];
  readonly startedMs: number;
  readonly catchUpThrottle: CatchUpThrottle;
  readonly #snapshotPace = new SnapshotPace();
  readonly proposals: Proposals;
  readonly reads: ReadBarrier;
  readonly pinnedRevisions: PinnedRevisions;
  readonly storeClock: StoreClock;
  readonly clockCheck: ClockCheck;
  readonly readyLoop: ReadyLoop;
  readonly applier: Applier;
  /**
   * Proposes the commands of clients. An embedded store without `fsync` uses the synchronous
   * `SingleNodeWriter`, and every other node the ready loop.
   */
  readonly writer: SingleNodeWriter | ReadyLoop;

  constructor(options: NodeOptions, storage: NodeStorage, listener: ReplicatorListener) {
    const { config, ports, logger } = options;
    const { clock, timers } = ports;
    const { engine, log, stateMachine, identity } = storage;
    this.options = options;
    this.listener = listener;
    this.config = config;
    this.ports = ports;
    this.clock = clock;
    this.timers = timers;
    this.logger = logger;
    this.tracer = options.tracer;
    this.batching = options.batching;
    this.storage = storage;
    this.log = log;
    this.engine = engine;
    this.stateMachine = stateMachine;
    engine.onFailure = this.fail;
    engine.onDamage = (error) => {
      // Stop using the version cache once corruption is found. With the cache, an overwrite succeeds without
      // reading the key's old record. A log replay after a restart does read that record, and would fail if
      // it is corrupt.
      stateMachine.versionCache.suspend();
      listener.damaged(error, false);
    };
    log.onFailure = this.fail;
    storage.lineage.onFailure = this.fail;
    const markWarnings = new BoundedWarnings(logger, clock);
    storage.levelMark.onFailure = (error) =>
      error instanceof KvError && error.code === 'NO_SPACE'
        ? markWarnings.warn('no disk space to record the feature level', { error })
        : this.fail(error);

    this.transport = new GuardedTransport(options.transport(identity), timers);
    this.snapshots = new Snapshots(this);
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
    const { electionTimeoutMs } = this;
    const { configuration } = this.raft.status();
    this.health = new Health(
      initialFacts({ priority: config.membership.priority, electionTimeoutMs, configuration }),
    );
    this.checkOpen = this.health.checkOpen;
    this.logRoom = new LogRoom(this);
    this.startedMs = clock.monotonicMs();
    this.catchUpThrottle = new CatchUpThrottle({
      raft: this.raft,
      log,
      windowBytes: config.raft.maxInflightBytes,
    });
    this.metrics.push(() => {
      const { delayMs } = this.catchUpThrottle;
      const limit = Math.round(1_000 * this.proposals.maxBytesPerMs);
      return {
        ...(delayMs > 0 && { catch_up_write_delay_ms: delayMs }),
        ...(Number.isFinite(limit) && { catch_up_write_limit_bytes_per_second: limit }),
      };
    });
    this.proposals = new Proposals({
      isEmbedded: options.embedded,
      timers: options.batching === 'turn' && config.storage.durability === 'fsync' ? ports.timers : undefined,
      maxEntryBytes: config.raft.maxAppendBytes,
      maxPendingBytes: config.node.maxPendingBytes,
      limits: config.limits,
      raft: this.raft,
      isAwaitingPeers: (index) => index > this.raft.commitIndex && this.health.facts.peers.length > 0,
      logRoom: this.logRoom,
      clock,
      slowWrites: new SlowWrites(config.log.slowCallMs, new BoundedWarnings(logger, clock)),
    });
    const nowMs = (): number => clock.monotonicMs();
    this.reads = new ReadBarrier({
      readIndex: (context) => this.raft.readIndex(context),
      nowMs,
      timeoutMs: config.node.requestTimeoutMs,
      retryMs: this.electionTimeoutMs,
    });
    this.pinnedRevisions = new PinnedRevisions(nowMs);
    const storeClock = new StoreClock(
      clock,
      () => stateMachine.timeMs,
      () => isSoleVoter(this.raft.status().configuration, this.raft.id),
    );
    const { disk, path } = options;
    this.storeClock = storeClock;
    this.clockCheck = new ClockCheck({ disk, path, clock, logger, storeClock, store: stateMachine });
    this.metrics.push(() => clockMetrics(this.clockCheck.status));
    this.metrics.push(() => shortageMetrics(this.snapshots.installer.space.shortage));
    this.readyLoop = new ReadyLoop(this);
    this.applier = this.readyLoop.applier;
    const writesWithinCall = options.batching === 'turn' && log.supportsSyncAppend;
    this.writer = writesWithinCall ? new SingleNodeWriter(this) : this.readyLoop;
  }

  get electionTimeoutMs(): number {
    return this.config.raft.electionTicks * this.config.raft.tickMs;
  }

  /**
   * Whether this node is the only voter, leads, and has applied an entry of its current term. Such a node has
   * applied every acknowledged write, so its linearizable reads need no ReadIndex.
   */
  leadsAlone(): boolean {
    const { raft, applier } = this;
    const { voters, votersOutgoing } = applier.appliedConfiguration;
    return (
      raft.role === 'leader' &&
      voters.length === 1 &&
      votersOutgoing.length === 0 &&
      applier.appliedTerm === raft.term
    );
  }

  /**
   * Resolves when this node has applied every write that was proposed before the call. Resolves early if
   * `isPointless` returns true, which says that the caller no longer needs to wait, for example because this
   * node has lost its leadership.
   */
  async awaitOwnLog(deadlineMs: number, timedOut: () => KvError, isPointless: () => boolean): Promise<void> {
    await this.waiters.until(() => isPointless() || !this.proposals.queued, deadlineMs, timedOut);
    const { lastIndex } = this.raft;
    const isApplied = (): boolean => this.applier.appliedIndex >= lastIndex && !this.pendingInstall();
    await this.waiters.until(() => isPointless() || isApplied(), deadlineMs, timedOut);
  }

  /**
   * Updates the two ways in which a leader slows writes for a lagging follower: a rate limit during a
   * snapshot transfer, and a delay while the follower replays the log. Called about once a second.
   */
  updateThrottle(elapsedMs: number): void {
    const { catchUpThrottle, proposals, applier, health, raft, log } = this;
    const peers = raft.role === 'leader' ? health.facts.peers : [];
    proposals.maxBytesPerMs = this.#snapshotPace.update({
      ...this.snapshots.takeProgress(),
      elapsedMs,
      peers,
      commit: raft.commitIndex,
      logBytesAfter: (index) => log.bytesAfter(index),
      spareBytes: health.assessment.space.spareBytes,
    });
    this.engine.spaceGate.isPinned = Number.isFinite(proposals.maxBytesPerMs);
    catchUpThrottle.update(elapsedMs, applier.appliedBytes, peers);
    proposals.throttle = catchUpThrottle.isActive ? catchUpThrottle : undefined;
  }

  status(): NodeStatus {
    return statusOf(this);
  }

  /** Encodes a command under the cluster's identity, which needs no permissions. */
  encodeAsCluster(command: PlainCommand): Uint8Array {
    return encodeCommand(this.stateMachine.auth.enabled ? asCluster(command) : command);
  }

  readonly fail = (error: unknown): void => this.readyLoop.fail(error);

  /**
   * Returns a promise for the end of the repair or snapshot install that blocks reads, or undefined if there
   * is none.
   */
  readonly pendingInstall = (): Promise<void> | undefined =>
    this.listener.pendingRepair() ?? this.snapshots.installer.pendingInstall;

  /** The deadline of a call that starts now. */
  readonly deadline = (call?: CallOptions): number =>
    this.clock.monotonicMs() + (call?.timeoutMs ?? this.config.node.requestTimeoutMs);
}
