/**
 * `kvorum/client`: only the cluster client, without the storage engine, schemas or logger. For programs that
 * must be small or start quickly.
 */

export type { ReadRouting } from './client/cluster/read_router.ts';
export { jsonCodec, stringCodec } from './client/codecs.ts';
export { connect } from './client/connect.ts';
export type { ConnectOptions, NatsConnectOptions } from './client/connect_with.ts';
export { decodeTuple, encodeTuple } from './client/requests/tuples.ts';
export { richCodec } from './client/rich_codec.ts';
export type { GrantKeys, RoleGrant, RoleInfo, StoreAuth } from './client/types/auth_types.ts';
export type * from './client/types/lease_types.ts';
export type * from './client/types/maintenance_types.ts';
export type * from './client/types/store_types.ts';
export { type ErrorCode, KvError, type KvErrorOptions, type ValueIssue } from './foundation/errors.ts';
export type { NatsOptions } from './foundation/nats/nats_options.ts';
export type {
  Attributes,
  Span,
  SpanKind,
  SpanOptions,
  TraceContext,
  Tracer,
} from './foundation/observability/tracing/tracer.ts';
export type { PermissionKind } from './kv/model/auth_types.ts';
export type { AlarmType } from './kv/model/command.ts';
export type { TlsOptions } from './security/tls/tls_options.ts';
export type { AdminAction } from './wire/commands/actions.ts';
export type { AuthStatus, ReadLevel, UserInfo } from './wire/messages/messages.ts';
