/**
 * One node: opens storage, wires replication (replication_parts.ts) to the service, and runs the timers.
 *
 * Invariants: there is no module state, so nodes can share a process. `stop` releases all timers, handles and
 * locks. After a disk or apply failure, the node rejects all calls and notifies `onEnd`.
 */

import { isCorruptionError, KvError } from '../foundation/errors.ts';
import type { TimerHandle } from '../foundation/ports.ts';
import { hasNoPeers, removedMembers } from '../raft/configuration.ts';
import type { Configuration } from '../raft/types.ts';
import { PEER_STATUS } from '../wire/peer_codec.ts';
import type { Housekeeping } from './background/housekeeping.ts';
import type { LeaderDuties } from './background/leader_duties.ts';
import type { MaintenanceDuties } from './background/maintenance_duties.ts';
import type { Repair } from './background/repair.ts';
import { answerPeer, Forwarding } from './calls/forwarding.ts';
import { handOver } from './calls/hand_over.ts';
import { KvService } from './calls/kv_service.ts';
import { Membership } from './calls/membership.ts';
import { Watches } from './calls/reads/watches.ts';
import { MemberChecks } from './checks/member_checks.ts';
import type { DiskReserve } from './directory/disk_reserve.ts';
import { EpochRecord } from './directory/epoch_record.ts';
import type { Identity } from './directory/identity.ts';
import { type NodeStorage, openStorage } from './directory/node_storage.ts';
import {
  makeDiskReserve,
  makeFeatureGate,
  makeHousekeeping,
  makeLeaderDuties,
  makeMaintenance,
  makeRepair,
} from './maintenance_parts.ts';
import type { NodeOptions } from './node_options.ts';
import type { NodeParts } from './node_parts.ts';
import { ClockSync, PeerFrames } from './peer_frames.ts';
import { PeerRpc } from './peers/peer_rpc.ts';
import { dispatchStatusQuery } from './peers/status_queries.ts';
import { fitToDisk } from './replication/fitted_sizes.ts';
import { PinnedRevisions } from './replication/pinned_revisions.ts';
import { ReplicationParts } from './replication/replication_parts.ts';
import { SingleNodeWriter } from './replication/single_node_writer.ts';
import { asStorageError, STOPPING } from './stop_reason.ts';
import type { FeatureGate } from './upgrade/feature_gate.ts';

const SWEEP_MS = 100;
const DUTY_INTERVAL_MS = 200;
const HOUSEKEEPING_MS = 1_000;
const HAND_OVER_MS = 1_500;
const REMOVED_LINGER_MS = 250;

export class KvorumNode {
  readonly #options: NodeOptions;
  readonly #storage: NodeStorage;
  readonly #replication: ReplicationParts;
  readonly #rpc: PeerRpc;
  readonly #checks: MemberChecks;
  readonly #frames: PeerFrames;
  readonly #forwarding: Forwarding;
  readonly #membership: Membership;
  readonly #watches: Watches;
  readonly #housekeeping: Housekeeping;
  readonly #diskReserve: DiskReserve;
  readonly #repair: Repair;
  readonly #duties: LeaderDuties;
  readonly #time: ClockSync;
  readonly #maintenanceDuties: MaintenanceDuties;
  readonly #timers: TimerHandle[] = [];
  #closed = false;
  /** Counts gaps between ticks longer than an election timeout (process paused or overloaded). */
  #stallCount = 0;
  #stopping: Promise<void> | undefined;
  readonly service: KvService;
  /** Check this before using a feature that older releases cannot handle. */
  readonly features: FeatureGate;

  /** Starts a node. @throws KvError if the directory cannot be opened or an address is in use */
  static async start(options: NodeOptions): Promise<KvorumNode> {
    const fitted = { ...options, config: await fitToDisk(options.disk, options.path, options.config) };
    const storage = await openStorage(fitted);
    let node: KvorumNode | undefined;
    try {
      const record = await EpochRecord.open(options.disk, options.path, storage.identity);
      node = new KvorumNode(fitted, storage, record);
      await node.#start();
    } catch (error) {
      if (node !== undefined) {
        node.#closed = true;
        node.#failPendingCalls();
        await Promise.all([node.#replication.transport.close(), node.#checks.start.close()]);
      }
      await storage.close();
      throw asStorageError(error);
    }
    return node;
  }

  private constructor(options: NodeOptions, storage: NodeStorage, record: EpochRecord) {
    this.#options = options;
    this.#storage = storage;
    const { config, ports, logger } = options;
    const { engine, stateMachine, identity } = storage;
    const nowMs = (): number => ports.clock.monotonicMs();
    const fail = (error: unknown): void => this.#replication.readyLoop.fail(error);
    const replication = new ReplicationParts(options, storage, {
      configurationApplied: (configuration, before) => this.#configurationApplied(configuration, before),
      roleChanged: () => this.#roleChanged(),
      beforeRestore: () => this.#watches.beforeRestore(),
      onFailure: (error) => this.#failed(error),
      onDamage: (error, stuck) => this.#repair.reportCorruption(error, stuck),
      isIntact: () => this.#repair.blocked === undefined,
    });
    this.#replication = replication;
    const { raft } = replication;
    const pendingInstall = (): Promise<void> | undefined =>
      this.#repair.blocked ?? replication.snapshots.pendingInstall;
    const isSingleNode = (): boolean => hasNoPeers(raft.status().configuration, raft.id);
    const upgrade = (question: Uint8Array): Promise<Uint8Array> => this.features.answer(question);
    this.#rpc = new PeerRpc(replication.transport, nowMs, ports.random, (operation, body, timeoutMs) =>
      operation === PEER_STATUS && body.length > 0
        ? dispatchStatusQuery(body, { ...this.#checks.responders, upgrade })
        : answerPeer(this.service, () => raft.role === 'leader', operation, body, timeoutMs),
    );
    this.#checks = new MemberChecks(options, storage, replication, {
      record,
      rpc: this.#rpc,
      pendingInstall,
      check: () => this.#checkOpen(),
      raiseAlarm: (alarm) => maintenance.changeAlarmAsCluster('raise', alarm),
    });
    this.#membership = new Membership({
      raft,
      applier: replication.applier,
      waiters: replication.waiters,
      clock: ports.clock,
      clusterId: identity.clusterId,
      schedule: () => replication.readyLoop.schedule(),
    });
    this.#watches = new Watches({
      engine,
      stateMachine,
      config: config.node,
      timers: options.guardedTimers ?? ports.timers,
      pendingInstall,
      isSingleNode,
      onFailure: fail,
    });
    this.#repair = makeRepair(options, storage, replication, {
      rpc: this.#rpc,
      transferLeadership: async () => {
        await this.#membership.moveLeader(0, nowMs() + HAND_OVER_MS);
      },
      onFailure: fail,
    });
    this.features = makeFeatureGate(options, storage, replication, { rpc: this.#rpc, pendingInstall });
    if (storage.lost !== undefined) {
      this.#repair.markDataLost();
      void replication.applier.pause();
    }
    const pinnedRevisions = new PinnedRevisions(nowMs);
    this.#diskReserve = makeDiskReserve(options, storage, replication);
    this.#housekeeping = makeHousekeeping(options, storage, replication, {
      isLowOnSpace: () => this.#diskReserve.released,
      archivedUpTo: () => maintenance.hold.retainAfterIndex(),
      onFailure: (error) => this.#housekeepingFailed(error),
    });
    this.#duties = makeLeaderDuties(options, storage, replication, {
      isSingleNode,
      isLowOnSpace: () => clusterSpace.isShort,
      spareBytes: () => this.#diskReserve.spareBytes,
      lowestPin: () => Math.min(pinnedRevisions.lowest(), this.#watches.lowestNeeded()),
    });
    this.#time = new ClockSync(raft, replication.transport, replication.storeClock);
    this.#frames = new PeerFrames({ ...replication, rpc: this.#rpc, time: this.#time, logger, ports });
    this.#forwarding = new Forwarding({
      ...{ ...replication, rpc: this.#rpc, clock: ports.clock },
      revision: () => stateMachine.revision,
    });
    const { maintenance, maintenanceDuties, clusterSpace } = makeMaintenance(options, storage, replication, {
      ...{ rpc: this.#rpc, forwarding: this.#forwarding, membership: this.#membership },
      ...{ pinnedRevisions, pendingInstall, diskReserve: this.#diskReserve },
      checkOpen: () => this.#checkOpen(),
      write: async (command, callOptions) => this.service.write(command, callOptions),
    });
    this.#maintenanceDuties = maintenanceDuties;
    this.service = new KvService({
      ...replication,
      config,
      writer:
        options.batching === 'turn' && storage.log.supportsSyncAppend
          ? new SingleNodeWriter({ ...replication, log: storage.log })
          : replication.readyLoop,
      engine,
      stateMachine,
      forwarding: this.#forwarding,
      features: this.features,
      membership: this.#membership,
      watches: this.#watches,
      pinnedRevisions,
      ports,
      ...{ passwords: options.passwords, jwt: options.jwt, tracer: options.tracer },
      pendingInstall,
      expireKeys: () => this.#duties.expireKeys(),
      maintenance,
      stallCount: () => this.#stallCount,
      status: () => replication.health.status(),
      lineage: storage.lineage,
      checkOpen: () => this.#checkOpen(),
      space: clusterSpace,
      onRemoved: () => this.#removed(),
      answerRepair: (operation, body) => this.#repair.servePeer(operation, body),
    });
  }

  get identity(): Identity {
    return this.#storage.identity;
  }

  /** Internals for read-only inspection between event loop turns. */
  get parts(): NodeParts {
    return {
      ...{ storage: this.#storage, replication: this.#replication, watches: this.#watches },
      ...{ forwarding: this.#forwarding, diskReserve: this.#diskReserve, checks: this.#checks },
    };
  }

  async #start(): Promise<void> {
    const { ports, config, logger, guardedTimers = ports.timers } = this.#options;
    const { raft, readyLoop, snapshots, clockCheck } = this.#replication;
    await clockCheck.load();
    await this.#checks.start.begin();
    await this.#replication.transport.start({
      frame: ({ from, payload }) => {
        if (!this.#closed && this.#checks.admits(from, payload)) this.#frames.onFrame(from, payload);
      },
      wasRemoved: (peer) => this.#frames.wasRemoved(peer),
      removed: () => this.#removed(),
      foreignDial: (dial) => this.#checks.forks.onForeignDial(dial),
      connected: (peer) => {
        this.#checks.forks.onConnected(peer);
        this.#frames.introduce(peer);
        this.#checks.start.announceEpoch(peer);
        this.features.run();
      },
      disconnected: (peer, reason) => {
        logger.debug('lost the connection to a peer', { peer, reason });
        this.#checks.start.observe();
        this.#rpc.onDisconnect(peer);
        this.features.onDisconnect(peer);
        readyLoop.guard(() => raft.peerUnreachable(peer));
        readyLoop.schedule();
      },
      receiving: (peer) => {
        readyLoop.guard(() => raft.receivingFrom(peer));
        readyLoop.scheduleIfNeeded();
      },
      unreachable: (peer) => readyLoop.guard(() => raft.reconnectFailed(peer)),
    });
    if (this.#storage.lost !== undefined) this.#repair.reportCorruption(this.#storage.lost, true);
    const { voters } = this.#storage.appliedConfiguration;
    const isSoleVoter = voters.length === 1 && voters[0] === this.identity.nodeId;
    if (isSoleVoter && this.#checks.start.passed) raft.campaign();
    const { timers } = ports;
    this.#timers.push(
      timers.every(config.raft.tickMs, () => {
        if (!this.#checks.start.passed) return;
        if (readyLoop.sinceTickMs > config.raft.tickMs * config.raft.electionTicks) this.#stallCount++;
        readyLoop.tick();
        if (this.#diskReserve.isReclaiming) this.#diskReserve.run();
        if (this.#diskReserve.isReclaiming) this.#keepHouse();
      }),
      timers.every(SWEEP_MS, () => this.#sweep()),
      guardedTimers.every(DUTY_INTERVAL_MS, () => {
        if (raft.role !== 'leader' || readyLoop.failed) return;
        this.#time.broadcast();
        this.#duties.run(raft.term);
        this.#maintenanceDuties.run();
      }),
      timers.every(HOUSEKEEPING_MS, () => {
        if (readyLoop.failed) return;
        clockCheck.run();
        this.#diskReserve.run();
        this.#checks.run();
        this.features.run();
        // Poll for free space, so that NO_SPACE clears even without writes.
        if (this.#replication.health.state === 'NO_SPACE') this.#replication.health.hasSpace(0);
        snapshots.sweep(this.#diskReserve.released);
        this.#keepHouse();
      }),
    );
    readyLoop.schedule();
  }

  /** Resolves when a leader is known. @throws KvError NO_LEADER on timeout */
  whenLed(timeoutMs: number): Promise<void> {
    const deadlineMs = this.#options.ports.clock.monotonicMs() + timeoutMs;
    const onTimeout = (): KvError => {
      const { waitingFor } = this.#checks.start;
      return new KvError('NO_LEADER', `no leader after ${timeoutMs} ms${waitingFor && `: ${waitingFor}`}`);
    };
    return this.#replication.waiters.until(() => this.#replication.raft.leader !== 0, deadlineMs, onTimeout);
  }

  /** Whether any local proposal is pending, or any call waits, such as for disk space. */
  get pending(): boolean {
    return this.#replication.proposals.pending || this.#replication.waiters.pending;
  }

  /** Resolves when the log is applied through the first entry of the current term. */
  whenApplied(timeoutMs: number): Promise<void> {
    const deadlineMs = this.#options.ports.clock.monotonicMs() + timeoutMs;
    const error = (): KvError => new KvError('TIMEOUT', `the log was not replayed within ${timeoutMs} ms`);
    const { waiters, applier, raft } = this.#replication;
    return waiters.until(() => applier.appliedTerm === raft.term, deadlineMs, error);
  }

  /** Removes expired keys and leases now, for short-lived programs. REQUIRES: this node leads. */
  whenExpired(): Promise<void> {
    return this.#duties.expireAll(this.#replication.raft.term);
  }

  #sweep(): void {
    const nowMs = this.#options.ports.clock.monotonicMs();
    this.#replication.proposals.sweep(nowMs);
    this.#replication.reads.sweep();
    this.#rpc.sweep();
    this.#replication.waiters.sweep(nowMs);
    this.#replication.readyLoop.scheduleIfNeeded();
  }

  #roleChanged(): void {
    const { role, leader, term } = this.#replication.raft;
    this.#options.logger.info('role', { role, leader, term });
    this.#checks.start.observe();
    if (role === 'leader') {
      this.#repair.onBecameLeader();
      this.#time.broadcast();
    } else this.#replication.proposals.rejectQueued(this.service.notLeader());
    this.#replication.waiters.check();
  }

  #keepHouse(): void {
    const { readyLoop, snapshots } = this.#replication;
    if (!readyLoop.failed && !snapshots.installing && this.#repair.blocked === undefined)
      this.#housekeeping.run();
  }

  #housekeepingFailed(error: unknown): void {
    if (error instanceof KvError && error.code === 'NO_SPACE') {
      this.#options.logger.warn('no room for a checkpoint; trying again', { error });
    } else if (isCorruptionError(error)) this.#repair.reportCorruption(error, false);
    else this.#replication.readyLoop.fail(error);
  }

  #checkOpen(): void {
    if (this.#closed) throw new KvError('UNAVAILABLE', 'the node is stopping');
    if (this.#replication.health.state === 'REMOVED')
      throw new KvError('UNAVAILABLE', 'this node was removed from the cluster');
    if (this.#replication.readyLoop.failed) throw this.#replication.health.endReason(false);
  }

  #failed(error: KvError): void {
    // Errors caused by shutdown are not failures.
    if (this.#closed) return;
    this.#replication.health.markFailed(error);
    this.#options.logger.error('the node has failed and takes no more calls', { error });
    this.#failPendingCalls();
    this.#options.onEnd(error);
  }

  #configurationApplied(configuration: Configuration, before: Configuration): void {
    for (const { id } of removedMembers(before, configuration)) {
      if (id === this.identity.nodeId) this.#removed();
      else {
        this.#forwarding.notifyRemoved(id).catch((error) => {
          this.#options.logger.info('a removed node could not be told', { node: id, error });
          // It may have connected before the removal was applied. A rejected redial notifies it.
          this.#replication.transport.removePeer(id);
        });
      }
    }
  }

  #removed(): void {
    if (this.#replication.health.state === 'REMOVED') return;
    this.#replication.health.state = 'REMOVED';
    this.#options.logger.info('this node was removed from the cluster');
    // Let the removal's own response, possibly forwarded, go out first. Then fail the other calls.
    this.#options.ports.timers.after(REMOVED_LINGER_MS, () => {
      if (this.#closed) return;
      this.#failPendingCalls();
      this.#options.onEnd(undefined);
    });
  }

  #failPendingCalls(): void {
    const { health, proposals, reads, waiters } = this.#replication;
    const reason = health.endReason;
    proposals.close(reason);
    reads.close(reason);
    this.#rpc.close();
    waiters.close(reason);
    this.#watches.close(reason === STOPPING ? undefined : reason);
  }

  /** Simulates a power loss: stops without handing over, draining, flushing or closing storage. */
  halt(): void {
    this.#closed = true;
    for (const timer of this.#timers.splice(0)) timer.cancel();
    this.#replication.snapshots.close();
    this.#repair.close();
    this.#replication.readyLoop.halt();
    this.#failPendingCalls();
    void this.#checks.start.close();
    void this.#replication.transport.close();
  }

  /** Transfers leadership, drains pending writes and closes everything. Idempotent. */
  stop(): Promise<void> {
    this.#stopping ??= this.#stop();
    return this.#stopping;
  }

  async #stop(): Promise<void> {
    const { raft, readyLoop, applier, proposals, waiters } = this.#replication;
    if (!readyLoop.failed) {
      await handOver({
        membership: this.#membership,
        waiters,
        deadlineMs: this.#options.ports.clock.monotonicMs() + HAND_OVER_MS,
        leads: raft.role === 'leader' && applier.appliedConfiguration.voters.length > 1,
        pending: () => proposals.pending,
        logger: this.#options.logger,
      });
    }
    this.#closed = true;
    for (const timer of this.#timers.splice(0)) timer.cancel();
    this.#replication.snapshots.close();
    this.#repair.close();
    this.#failPendingCalls();
    await Promise.all([this.#replication.transport.close(), this.#checks.start.close()]);
    await Promise.all([this.#diskReserve.idle(), this.#replication.clockCheck.close()]);
    const ends = [readyLoop.stop(), applier.pause()];
    // Close first: pending appends, checkpoints and snapshots could wait forever on a full disk.
    await this.#storage.close();
    await Promise.all([...ends, this.#housekeeping.idle()]);
  }
}
