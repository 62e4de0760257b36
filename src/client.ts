/**
 * `kvorum/client`: only the cluster client, without the storage engine, schemas or logger. For programs that
 * must be small or start quickly.
 */

export { jsonCodec, stringCodec } from './client/codecs.ts';
export { connect } from './client/connect.ts';
export type { ConnectOptions, NatsConnectOptions } from './client/connect_with.ts';
export { decodeTuple, encodeTuple } from './client/requests/tuples.ts';
export { richCodec } from './client/rich_codec.ts';
export type { GrantKeys, RoleGrant, RoleInfo, StoreAuth } from './client/types/auth_types.ts';
export type * from './client/types/lease_types.ts';
export type * from './client/types/maintenance_types.ts';
export type * from './client/types/store_types.ts';
export { type ErrorCode, KvError, type ValueIssue } from './foundation/errors.ts';
export type { TlsOptions } from './security/tls/tls_options.ts';
export type { AdminAction } from './wire/commands/actions.ts';
