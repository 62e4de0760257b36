/** `kvorum/client`: a cluster's client alone, without engine, schemas and logger, for programs that are to be small or to start quickly. */

export { jsonCodec, stringCodec } from './client/codecs.ts';
export type { ConnectOptions, NatsConnectOptions } from './client/connect.ts';
export type { GrantKeys, RoleGrant, RoleInfo, StoreAuth } from './client/types/auth_types.ts';
export type * from './client/types/lease_types.ts';
export type * from './client/types/lock_types.ts';
export type * from './client/types/maintenance_types.ts';
export type * from './client/types/snapshot_types.ts';
export type * from './client/types/store_types.ts';
export { connect } from './connect.ts';
export { type ErrorCode, KvError } from './errors.ts';
export type { TlsOptions } from './tls/tls_options.ts';
export type { AdminAction } from './wire/commands/actions.ts';
