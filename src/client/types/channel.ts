/**
 * The transport interface under the public store. A cluster client implements it over TCP (tcp_channel.ts),
 * and the embedded store calls the service directly.
 */

import type { TraceContext } from '../../foundation/observability/tracing/tracer.ts';
import type { MaybePromise } from '../../foundation/record.ts';
import type { Alarm, AlarmCommand, Command, CommandResult } from '../../kv/model/command.ts';
import type {
  AlarmsResponse,
  ClusterHash,
  CompactRequest,
  HashRequest,
  KeyHash,
  QuotaRequest,
  QuotasResponse,
} from '../../wire/messages/maintenance_messages.ts';
import type {
  AuthRequest,
  AuthStatus,
  GetRequest,
  GetResponse,
  LeaseKeepAliveResponse,
  LeasesResponse,
  LeaseTimeToLiveResponse,
  RangeRequest,
  RangeResponse,
  ReadLevel,
  RoleInfo,
  ScanPageRequest,
  ScanPageResponse,
  UserInfo,
  WatchBatch,
  WatchRequest,
} from '../../wire/messages/messages.ts';
import type { StoreSnapshot } from './snapshot_types.ts';

export interface ChannelOptions {
  readonly timeoutMs?: number | undefined;
  readonly signal?: AbortSignal | undefined;
  /** The call's trace context, propagated to the serving node. */
  readonly trace?: TraceContext | undefined;
}

/** User and role requests, served by an in-process service or a cluster. */
export interface AuthCalls {
  change(request: AuthRequest, options: ChannelOptions): Promise<void>;
  status(options: ChannelOptions): Promise<AuthStatus>;
  user(name: string, options: ChannelOptions): Promise<UserInfo>;
  users(options: ChannelOptions): Promise<string[]>;
  role(name: string, options: ChannelOptions): Promise<RoleInfo>;
  roles(options: ChannelOptions): Promise<string[]>;
}

/**
 * Lease keep-alives and queries, served by an in-process service or a cluster. Grants and revocations are
 * sent as write commands instead.
 */
export interface LeaseCalls {
  keepAlive(lease: bigint, options: ChannelOptions): Promise<LeaseKeepAliveResponse>;
  timeToLive(lease: bigint, withKeys: boolean, options: ChannelOptions): Promise<LeaseTimeToLiveResponse>;
  list(options: ChannelOptions): Promise<LeasesResponse>;
}

/** Maintenance requests, served by an in-process service or a cluster. Prefixes are in stored form. */
export interface MaintenanceCalls {
  compact(request: CompactRequest, options: ChannelOptions): Promise<number>;
  hash(request: HashRequest, options: ChannelOptions): Promise<KeyHash>;
  clusterHash(options: ChannelOptions): Promise<ClusterHash>;
  alarms(options: ChannelOptions): Promise<AlarmsResponse>;
  changeAlarm(action: AlarmCommand['action'], alarm: Alarm, options: ChannelOptions): Promise<AlarmsResponse>;
  quotas(options: ChannelOptions): Promise<QuotasResponse>;
  changeQuota(request: QuotaRequest, options: ChannelOptions): Promise<number>;
}

export interface Channel {
  /** True if the channel may retry writes, which then need a session and sequence numbers. */
  readonly needsSession: boolean;
  /** Present if the channel supports user and role management. */
  readonly auth?: AuthCalls | undefined;
  /** Present if the channel supports lease keep-alives and queries. */
  readonly leases?: LeaseCalls | undefined;
  /** Present if the channel supports maintenance calls. */
  readonly maintenance?: MaintenanceCalls | undefined;
  /**
   * Submits an encoded command. The caller may reuse the bytes once the result is available, but not while a
   * promise is pending.
   * @param decoded The decoded command, for in-process channels. Valid only during the call.
   * @throws KvError SESSION_EXPIRED, with `maybeApplied` if an earlier attempt may have been applied. Other
   * rejections are returned as results.
   */
  write(command: Uint8Array, options: ChannelOptions, decoded?: Command): MaybePromise<CommandResult>;
  /**
   * A `get` with default options, present on in-process channels. The caller owns the value. It may reuse
   * `storedKey` once the value is available, but not while a promise is pending.
   * @throws KvError
   */
  getValue?(storedKey: Uint8Array): MaybePromise<Uint8Array | undefined>;
  /** The caller owns the returned records. */
  get(request: GetRequest, options: ChannelOptions): MaybePromise<GetResponse>;
  scan(request: ScanPageRequest, options: ChannelOptions): MaybePromise<ScanPageResponse>;
  /** Reads a whole range in one response. */
  range(request: RangeRequest, options: ChannelOptions): Promise<RangeResponse>;
  /**
   * Returns the store's revision at this call, after which a stream of changes starts. Every later write on
   * this channel gets a higher one. Without this method, a stream starts where it first reaches a node.
   * @param key A stored key that the caller may read.
   */
  startRevision?(key: Uint8Array, level: ReadLevel, options: ChannelOptions): MaybePromise<number>;
  /**
   * Yields batches until the signal aborts, reconnecting without gaps or duplicates. Otherwise ends only by
   * throwing.
   */
  watch(request: WatchRequest, options: ChannelOptions): AsyncIterable<WatchBatch>;
  /** Present if the channel can stream a snapshot of the whole store. */
  snapshot?(options: ChannelOptions): Promise<StoreSnapshot>;
  close(): Promise<void>;
}
