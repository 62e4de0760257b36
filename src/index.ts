/** Kvorum's public API. */

export type { PeerListener, PeerTransport } from '../transports/peer_transport.ts';
export { jsonCodec, stringCodec } from './client/codecs.ts';
export type { ConnectOptions, NatsConnectOptions } from './client/connect_with.ts';
export { decodeTuple, encodeTuple } from './client/requests/tuples.ts';
export { richCodec } from './client/rich_codec.ts';
export type { GrantKeys, RoleGrant, RoleInfo, StoreAuth } from './client/types/auth_types.ts';
export type * from './client/types/lease_types.ts';
export type * from './client/types/maintenance_types.ts';
export type * from './client/types/store_types.ts';
export type { BackupOptions, EmbeddedStore, OpenOptions } from './embedded/open.ts';
export type { CopyProgress } from './embedded/replica/log_follower.ts';
export type { ReaderHandle } from './embedded/threads/mailbox.ts';
export type {
  Reader,
  ReaderPutOptions,
  ReaderScanOptions,
  ReaderSnapshot,
} from './embedded/threads/reader.ts';
export type { ReaderFunction, ReaderThread } from './embedded/threads/reader_thread.ts';
export { type ErrorCode, KvError, type ValueIssue } from './foundation/errors.ts';
export { type Logger, silentLogger } from './foundation/observability/logger.ts';
export { pinoLogger } from './foundation/observability/pino_logger.ts';
export type { ConfigInput } from './foundation/settings/config.ts';
export { connect, open, startServer, startTestCluster } from './lazy_entries.ts';
export type { Member } from './raft/types.ts';
export { attachReader } from './readers.ts';
export type { TlsOptions } from './security/tls/tls_options.ts';
export type { Founders } from './server/founders.ts';
export type { Server, ServerOptions } from './server/start_server.ts';
export type { TestCluster, TestClusterOptions, TestConnectOptions } from './server/testing/cluster_types.ts';
export type { Middleware, ServiceCall } from './service/pipeline.ts';
export type { AdminAction } from './wire/commands/actions.ts';
