/** Kvorum's public API. */

export { jsonCodec, stringCodec } from './client/codecs.ts';
export type { ConnectOptions, NatsConnectOptions } from './client/connect.ts';
export type { GrantKeys, RoleGrant, RoleInfo, StoreAuth } from './client/types/auth_types.ts';
export type * from './client/types/lease_types.ts';
export type * from './client/types/lock_types.ts';
export type * from './client/types/maintenance_types.ts';
export type * from './client/types/snapshot_types.ts';
export type * from './client/types/store_types.ts';
export type { ConfigInput } from './config.ts';
export type { EmbeddedStore, OpenOptions } from './embedded.ts';
export { type ErrorCode, KvError } from './errors.ts';
export { connect, open, startServer } from './lazy_entries.ts';
export { type Logger, silentLogger } from './observability/logger.ts';
export { pinoLogger } from './observability/pino_logger.ts';
export { attachReader } from './readers.ts';
export type { Server, ServerOptions } from './server.ts';
export type { Middleware, ServiceCall } from './service/pipeline.ts';
export type { ReaderHandle } from './threads/mailbox.ts';
export type { Reader, ReaderPutOptions, ReaderSnapshot } from './threads/reader.ts';
export type { ReaderScanOptions } from './threads/reader_scan.ts';
export type { ReaderFunction, ReaderThread } from './threads/reader_thread.ts';
export type { TlsOptions } from './tls/tls_options.ts';
export type { AdminAction } from './wire/commands/actions.ts';
