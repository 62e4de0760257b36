/**
 * A node's service implementation. It serves each call locally or routes it to the leader, and applies limits
 * and timeouts.
 *
 * Writes go to the leader's log. Linearizable reads are served locally after a read index. Weaker reads are
 * served locally, either immediately or once their precondition holds. A follower forwards writes and
 * membership calls, and the receiver never forwards them again.
 */

import { KvError } from '../../foundation/errors.ts';
import type { TraceContext, Tracer } from '../../foundation/observability/tracing/tracer.ts';
import type { Ports } from '../../foundation/ports.ts';
import type { MaybePromise } from '../../foundation/record.ts';
import type { Config } from '../../foundation/settings/config.ts';
import type { Command, CommandResult } from '../../kv/model/command.ts';
import type { StateMachine } from '../../kv/state_machine.ts';
import type { Member, RaftCore } from '../../raft/types.ts';
import type { JwtTokens } from '../../security/jwt/jwt_port.ts';
import { type Passwords, ScryptPasswords } from '../../security/passwords.ts';
import type { AdministrationCall } from '../../service/calls.ts';
import type {
  AuthService,
  CallOptions,
  LocalService,
  NodeSummary,
  Service,
  SnapshotStream,
  UpgradeService,
  WatchHandle,
  WatchSink,
} from '../../service/service.ts';
import type { Engine } from '../../storage/engine/engine_port.ts';
import type { LogPage, LogPageRequest } from '../../wire/client/log_page_codec.ts';
import { type Lineage, termStarts } from '../../wire/messages/lineage.ts';
import type {
  AlarmsResponse,
  ClusterHash,
  HashRequest,
  KeyHash,
} from '../../wire/messages/maintenance_messages.ts';
import type {
  GetRequest,
  GetResponse,
  MemberAddRequest,
  MemberAddResponse,
  MembersResponse,
  NodeStatus,
  ScanPageRequest,
  ScanPageResponse,
  WatchRequest,
} from '../../wire/messages/messages.ts';
import type { PeerOperation } from '../../wire/peer_codec.ts';
import type { LineageRecord } from '../directory/lineage_record.ts';
import type { Applier } from '../replication/applier.ts';
import type { ClockCheck } from '../replication/clock_check.ts';
import type { PinnedRevisions } from '../replication/pinned_revisions.ts';
import type { ReadBarrier } from '../replication/read_barrier.ts';
import type { ReadyLoop } from '../replication/ready_loop.ts';
import type { SingleNodeWriter } from '../replication/single_node_writer.ts';
import type { StoreClock } from '../replication/store_clock.ts';
import type { FeatureGate } from '../upgrade/feature_gate.ts';
import type { Waiters } from '../waiters.ts';
import { AuthGate, checkWithBarrierRetry } from './auth/auth_gate.ts';
import { NodeAuthService } from './auth_service.ts';
import { CommandSubmitter, type CommandSubmitterOptions } from './command_submitter.ts';
import type { Forwarding } from './forwarding.ts';
import { tracedWrite } from './forwarding.ts';
import { NodeLeaseService } from './lease_service.ts';
import type { MaintenanceService } from './maintenance_service.ts';
import type { Membership } from './membership.ts';
import { MembershipCalls } from './membership.ts';
import { NodeQuotaService } from './quota_service.ts';
import { KeyReads } from './reads/key_reads.ts';
import { RangeReads, readRangePage } from './reads/range_reads.ts';
import type { Watches } from './reads/watches.ts';
import { AuthWatches } from './reads/watches.ts';

/** A normal election ends within this many election timeouts: two rounds of the longest randomized wait. */
const ELECTION_TIMEOUTS = 4;
const MIN_ELECTION_MS = 3_000;

interface KvServiceOptions {
  readonly config: Config;
  readonly raft: RaftCore;
  readonly readyLoop: ReadyLoop;
  readonly applier: Applier;
  readonly writer: SingleNodeWriter | ReadyLoop;
  readonly engine: Engine;
  readonly stateMachine: StateMachine;
  readonly reads: ReadBarrier;
  readonly waiters: Waiters;
  readonly forwarding: Forwarding;
  readonly features: FeatureGate;
  readonly membership: Membership;
  readonly watches: Watches;
  readonly pinnedRevisions: PinnedRevisions;
  readonly maintenance: MaintenanceService;
  readonly ports: Ports;
  readonly storeClock: StoreClock;
  readonly clockCheck: ClockCheck;
  /** The password hasher. Defaults to scrypt, run off the main thread. */
  readonly passwords: Passwords | undefined;
  readonly jwt: JwtTokens | undefined;
  readonly tracer: Tracer | undefined;
  /** Returns a promise for the end of the running snapshot install (snapshots.ts), if any. */
  readonly pendingInstall: () => Promise<void> | undefined;
  /** See `KeyReadsOptions.expireKeys`. */
  readonly expireKeys: () => Promise<void>;
  /** Returns how often this process has stalled for longer than an election timeout. */
  readonly stallCount: () => number;
  readonly status: () => NodeStatus;
  readonly lineage: LineageRecord;
  /** Throws if the node is stopping, has failed or was removed. */
  readonly checkOpen: () => void;
  readonly space: CommandSubmitterOptions['space'];
  readonly onRemoved: () => void;
  readonly answerRepair: (operation: PeerOperation, body: Uint8Array) => Promise<Uint8Array>;
}

export class KvService implements LocalService {
  readonly auth: AuthService;
  readonly leases: NodeLeaseService;
  readonly mayAccess: AuthGate['mayAccess'];
  readonly #gate: AuthGate;
  readonly #submitter: CommandSubmitter;
  readonly #members: MembershipCalls;
  readonly range: Service['range'];
  readonly rangePage: Service['rangePage'];
  readonly #options: KvServiceOptions;
  readonly #reads: KeyReads;
  readonly quotas: NodeQuotaService;
  readonly upgrade: UpgradeService;
  readonly #requestTimeoutMs: number;
  #clusterId: string | undefined;

  constructor(options: KvServiceOptions) {
    this.#options = options;
    this.#requestTimeoutMs = options.config.node.requestTimeoutMs;
    const { config, ports, passwords = new ScryptPasswords() } = options;
    const gate = new AuthGate(options.stateMachine.auth, ports.clock);
    const deadline = (call: CallOptions | undefined): number => this.#deadline(call);
    const { electionTicks, tickMs } = config.raft;
    const reads = new KeyReads({
      ...options,
      gate,
      electionTimeoutMs: electionTicks * tickMs,
      deadline,
    });
    const barrier = (): Promise<void> => reads.readBarrier();
    this.#gate = gate;
    this.mayAccess = gate.mayAccess;
    this.#reads = reads;
    const serviceOptions = {
      ...options,
      gate,
      barrier,
      deadline,
    };
    this.#members = new MembershipCalls(serviceOptions);
    const ranges = new RangeReads(reads, options.stateMachine, ports, config.node);
    this.range = (request, call) => ranges.range(request, call);
    this.rangePage = (request, call) => readRangePage(reads, request, call);
    const authWatches = new AuthWatches(gate, barrier);
    gate.auth.onChange = () => authWatches.endForbidden(options.watches.open);
    if (options.jwt !== undefined) options.jwt.onKeysChanged = gate.auth.onChange;
    const submitter = new CommandSubmitter({ ...serviceOptions, isSingleNode: () => reads.isSingleNode() });
    this.#submitter = submitter;
    this.leases = new NodeLeaseService(serviceOptions);
    this.quotas = new NodeQuotaService({
      ...options,
      gate,
      barrier: (call) => reads.readBarrier(call),
      submitter,
    });
    const { features } = options;
    this.upgrade = {
      status: () => features.status(),
      finish: async (call) => {
        await this.#authorizeLocally('upgrade.finish', call);
        await features.finish();
        return features.status();
      },
    };
    this.auth = new NodeAuthService({
      ...ports,
      gate,
      passwords,
      jwt: options.jwt,
      features,
      limits: config.limits,
      tokenTtlMs: config.node.tokenTtlMs,
      barrier,
      submitter,
    });
  }

  write(command: Uint8Array, options?: CallOptions, decoded?: Command): MaybePromise<CommandResult> {
    return this.#submitter.submit(command, options, decoded);
  }

  /** Handles a write forwarded by a peer. Never forwards it again. */
  writeHere(command: Uint8Array, timeoutMs: number, trace?: TraceContext): Promise<CommandResult> {
    if (trace === undefined) return this.#submitForwarded(command, { timeoutMs });
    const { tracer, ports, raft } = this.#options;
    const node = { tracer, clock: ports.clock, nodeId: raft.id };
    return tracedWrite(node, trace, timeoutMs, (options) => this.#submitForwarded(command, options));
  }

  #submitForwarded(command: Uint8Array, options: CallOptions): Promise<CommandResult> {
    if (this.#options.raft.role !== 'leader') return Promise.reject(this.notLeader());
    return this.#submitter.submitForwarded(command, options);
  }

  get(request: GetRequest, options?: CallOptions): MaybePromise<GetResponse> {
    return this.#reads.get(request, options);
  }

  scan(request: ScanPageRequest, options?: CallOptions): MaybePromise<ScanPageResponse> {
    return this.#reads.scan(request, options);
  }

  getValue(key: Uint8Array): MaybePromise<Uint8Array | undefined> {
    return this.#reads.getValue(key);
  }

  /**
   * Starts a watch. Without a start revision, it begins at the next one that this node applies, so it misses
   * no later write.
   */
  async watch(request: WatchRequest, sink: WatchSink, options?: CallOptions): Promise<WatchHandle> {
    this.#options.checkOpen();
    const check = (): void => this.#gate.checkKeys(options?.identity, request.start, request.end);
    if (this.#gate.auth.enabled) {
      await checkWithBarrierRetry(() => this.#reads.readBarrier(), check);
      // Permissions may have changed during the wait.
      check();
    }
    return this.#options.watches.start(request, sink, options?.identity);
  }

  status(): NodeStatus {
    return this.#options.status();
  }

  knownMembers(): readonly Member[] {
    return this.#options.raft.status().configuration.members;
  }

  /** @deprecated Use `summary`. */
  standing(): NodeSummary {
    return this.summary();
  }

  summary(): NodeSummary {
    const { raft, readyLoop, stateMachine, status, config, ports } = this.#options;
    this.#clusterId ??= status().clusterId;
    const electionMs = Math.max(
      MIN_ELECTION_MS,
      ELECTION_TIMEOUTS * config.raft.electionTicks * config.raft.tickMs,
    );
    return {
      nodeId: raft.id,
      clusterId: this.#clusterId,
      term: raft.term,
      leader: raft.leader,
      isElecting: raft.leader === 0 && ports.clock.monotonicMs() - readyLoop.leaderSeenMs < electionMs,
      revision: stateMachine.revision,
    };
  }

  lineage(): Lineage {
    const { lineage, applier, config } = this.#options;
    const known = lineage.at(applier);
    // Without fsync, a crash may take back the newest entries. Clients must not mistake that for a rollback.
    return config.storage.durability === 'fsync' ? known : termStarts(known);
  }

  clusterStatus(options?: CallOptions): Promise<NodeStatus[]> {
    return this.#options.forwarding.clusterStatus(this.status(), this.#deadline(options));
  }

  members(options?: CallOptions): Promise<MembersResponse> {
    return this.#members.members(options);
  }

  memberAdd(request: MemberAddRequest, options?: CallOptions): Promise<MemberAddResponse> {
    return this.#members.add(request, options);
  }

  memberPromote(id: number, options?: CallOptions): Promise<MembersResponse> {
    return this.#members.promote(id, options);
  }

  memberUpdate(id: number, peerAddress: string, options?: CallOptions): Promise<MembersResponse> {
    return this.#members.update(id, peerAddress, options);
  }

  memberRemove(id: number, options?: CallOptions): Promise<MembersResponse> {
    return this.#members.remove(id, options);
  }

  moveLeader(to: number, options?: CallOptions): Promise<number> {
    return this.#members.moveLeader(to, options);
  }

  compact(...call: Parameters<MaintenanceService['compact']>): Promise<number> {
    return this.#options.maintenance.compact(...call);
  }

  async hash(request: HashRequest, options?: CallOptions): Promise<KeyHash> {
    await this.#authorizeLocally('hash', options);
    return this.#options.maintenance.hash(request, options);
  }

  async clusterHash(options?: CallOptions): Promise<ClusterHash> {
    await this.#reads.readBarrier(options);
    this.#gate.checkCall(options?.identity, 'clusterHash');
    return this.#options.maintenance.clusterHash(options);
  }

  async snapshot(options?: CallOptions): Promise<SnapshotStream> {
    await this.#authorizeLocally('snapshot', options);
    return this.#options.maintenance.snapshot();
  }

  async archiveLog(request: LogPageRequest, options?: CallOptions): Promise<LogPage> {
    await this.#authorizeLocally('archiveLog', options);
    return this.#options.maintenance.logPages.page(request, (call) => this.#reads.readBarrier(call), options);
  }

  /** Authorizes a call on node-local state. Needs no leader if the local permissions allow the call. */
  async #authorizeLocally(call: AdministrationCall, options: CallOptions | undefined): Promise<void> {
    await checkWithBarrierRetry(
      () => this.#reads.readBarrier(options),
      () => this.#gate.checkCall(options?.identity, call),
    );
  }

  async alarms(options?: CallOptions): Promise<AlarmsResponse> {
    await this.#reads.readBarrier(options);
    return this.#options.maintenance.alarms();
  }

  changeAlarm(...call: Parameters<MaintenanceService['changeAlarm']>): Promise<AlarmsResponse> {
    return this.#options.maintenance.changeAlarm(...call);
  }

  answerHash(body: Uint8Array, timeoutMs: number): Promise<Uint8Array> {
    return this.#options.maintenance.answerHash(body, timeoutMs);
  }

  get traces(): boolean {
    return this.#options.tracer !== undefined;
  }

  removed(): void {
    this.#options.onRemoved();
  }

  answerRepair(operation: PeerOperation, body: Uint8Array): Promise<Uint8Array> {
    return this.#options.answerRepair(operation, body);
  }

  notLeader(): KvError {
    const { raft } = this.#options;
    const leader = raft.status().configuration.members.find((member) => member.id === raft.leader);
    if (leader === undefined)
      return new KvError('NO_LEADER', 'the cluster has no leader at the moment; try again');
    const details = { leader: leader.id, leaderAddress: leader.clientAddress };
    return new KvError('NOT_LEADER', `node ${leader.id} at ${leader.clientAddress} leads`, { details });
  }

  #deadline(options: CallOptions | undefined): number {
    return this.#options.ports.clock.monotonicMs() + (options?.timeoutMs ?? this.#requestTimeoutMs);
  }
}
