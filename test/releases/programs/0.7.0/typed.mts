/** Uses the types that release 0.7.0 added. It is compiled, and never run. */
import {
  type Acknowledgement,
  type AlarmType,
  type ApiName,
  type Attributes,
  type AuthStatus,
  type Caller,
  connect,
  type ErrorCode,
  type Founders,
  type Identity,
  type KeyForm,
  KvError,
  type KvErrorOptions,
  type LogFields,
  type LogLevel,
  type LogOptions,
  type LogOutput,
  type Member,
  type NatsOptions,
  type NodeId,
  open,
  type PermissionKind,
  pinoLogger,
  type ReadLevel,
  type ReadRouting,
  type ReplicaOptions,
  type RequestContext,
  type SpanKind,
  startServer,
  type Tracer,
  type UserInfo,
  type WriteStages,
} from 'kvorum';
import type { SchemaIssue, SchemaResult } from 'kvorum/collections';

const id: NodeId = 1;
const members: Member[] = [{ id, clientAddress: '10.0.0.1:7400', peerAddress: '10.0.0.1:7401' }];
const founders: Founders = { id, members };
const [logLevel, fields]: [LogLevel, LogFields] = ['warn', { app: 'shop' }];
const output: LogOutput = { write: () => undefined, isTTY: false };
const logging: LogOptions = { format: 'text', output };
{
  await using first = await startServer({
    path: 'one',
    founders,
    logger: pinoLogger(logLevel, fields, logging),
    config: { storage: { memoryBytes: '512MB' }, auth: { checkLeaseRights: 'all' } },
  });
  await using second = await startServer({ path: 'two', join: [first.clientAddress, '10.0.0.2:7400'] });
  await second.whenLed();
}

const nats: NatsOptions = { servers: ['10.0.0.9:4222'], tlsHandshakeFirst: true };
const store = await connect({ nats: { ...nats, inboxPrefix: '_INBOX_shop' } });
const replica: ReplicaOptions = { join: ['10.0.0.1:7400'], maxStaleMs: 5_000 };
await open({ path: 'copy', ...replica, config: { node: { requestTimeoutMs: '10s' } } });

const lease = await store.leases.keepAlive(await store.leases.grant({ ttlMs: 10_000 }));
await store.put('instances/1', 'up', { lease });
await store.leases.revoke(lease);
const level: ReadLevel = 'sequential';
await store.get('instances/1', { level });
const permission: PermissionKind = 'readwrite';
await store.auth.grant('app', permission, { prefix: 'instances/' });
export const status: AuthStatus = await store.auth.status();
export const user: UserInfo = await store.auth.user('ann');

const code: ErrorCode = 'MEMBER_UNAVAILABLE';
const details: KvErrorOptions = { maybeApplied: false, details: { node: id } };
export const error = new KvError(code, 'node 1 is down', details);
const issue: SchemaIssue = { message: 'too short', path: ['name'] };
export const results: SchemaResult<string>[] = [{ value: 'ann' }, { issues: [issue] }];

export const words: [ReadRouting, AlarmType, SpanKind] = ['nearest', 'nospace', 'client'];
export const form: KeyForm = { keys: 'utf8' };
export const attributes: Attributes = { 'app.retries': 1 };
export const tracer: Tracer = { start: () => undefined };
export const apiOf = ({ door }: Caller): ApiName => door;
export const labelOf = (identity: Identity, request: RequestContext) => `${identity.user} ${request.id}`;
export const majorityOf = ({ acknowledged = [] }: WriteStages): readonly Acknowledgement[] => acknowledged;
