/** Kvorum's public API. */

export type { PeerListener, PeerTransport } from '../transports/peer_transport.ts';
export type { ReadRouting } from './client/cluster/read_router.ts';
export { jsonCodec, stringCodec } from './client/codecs.ts';
export type { ConnectOptions, NatsConnectOptions } from './client/connect_with.ts';
export type { KeyForm } from './client/requests/key_range.ts';
export { decodeTuple, encodeTuple } from './client/requests/tuples.ts';
export { richCodec } from './client/rich_codec.ts';
export type { GrantKeys, RoleGrant, RoleInfo, StoreAuth } from './client/types/auth_types.ts';
export type * from './client/types/lease_types.ts';
export type * from './client/types/maintenance_types.ts';
export type * from './client/types/store_types.ts';
export type { BackupOptions, EmbeddedStore, OpenOptions } from './embedded/open.ts';
export type { CopyProgress } from './embedded/replica/log_follower.ts';
export type { ReplicaOptions } from './embedded/replica/replica_options.ts';
export type { ReaderHandle } from './embedded/threads/mailbox.ts';
export type {
  Reader,
  ReaderPutOptions,
  ReaderScanOptions,
  ReaderSnapshot,
} from './embedded/threads/reader.ts';
export type { ReaderFunction, ReaderThread } from './embedded/threads/reader_thread.ts';
export { type ErrorCode, KvError, type KvErrorOptions, type ValueIssue } from './foundation/errors.ts';
export type { NatsOptions } from './foundation/nats/nats_options.ts';
export { type LogFields, type Logger, silentLogger } from './foundation/observability/logger.ts';
export {
  type LogLevel,
  type LogOptions,
  type LogOutput,
  pinoLogger,
} from './foundation/observability/pino_logger.ts';
export type {
  Attributes,
  Span,
  SpanKind,
  SpanOptions,
  TraceContext,
  Tracer,
} from './foundation/observability/tracing/tracer.ts';
export type { ConfigInput } from './foundation/settings/config.ts';
export type { PermissionKind } from './kv/model/auth_types.ts';
export type { AlarmType } from './kv/model/command.ts';
export { connect, open, restoreSnapshot, startServer, startTestCluster } from './lazy_entries.ts';
export type { Member, NodeId } from './raft/types.ts';
export { attachReader } from './readers.ts';
export type { TlsOptions } from './security/tls/tls_options.ts';
export type { Founders } from './server/founders.ts';
export type { MemberStatus, RemovalOptions } from './server/own_membership.ts';
export type { RestoreSnapshotOptions } from './server/restore_snapshot.ts';
export type { Server, ServerOptions } from './server/start_server.ts';
export type { TestCluster, TestClusterOptions, TestConnectOptions } from './server/testing/cluster_types.ts';
export type { ApiName, Caller } from './service/caller.ts';
export type { Identity } from './service/identity.ts';
export type { Middleware, ServiceCall } from './service/pipeline.ts';
export type { RequestContext } from './service/service.ts';
export type { Acknowledgement, WriteStages } from './service/write_stages.ts';
export type { AdminAction } from './wire/commands/actions.ts';
export type { AuthStatus, ReadLevel, UserInfo } from './wire/messages/messages.ts';
