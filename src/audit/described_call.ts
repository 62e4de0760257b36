/**
 * Describes a service call for the audit log: the operation and the keys, users or members that it affects.
 *
 * Invariants:
 * - Fields are selected explicitly, so values, passwords and tokens are never recorded.
 * - Operation names come from a fixed list.
 */

import type { Command, Operation, TxnBody } from '../kv/model/command.ts';
import { USER_SPACE_END } from '../kv/model/keyspace.ts';
import type { ServiceCall } from '../service/pipeline.ts';
import { writtenCommand } from '../service/written_command.ts';
import { actionOf } from '../wire/commands/actions.ts';
import type { AuthRequest } from '../wire/messages/auth_messages.ts';
import { AffectedKeys } from './affected_keys.ts';
import { jsonText, toAuditText } from './audit_text.ts';

/**
 * When a call is recorded:
 * - always: every time (writes, logins, administration).
 * - read: if auditing of reads is enabled.
 * - counted: only as a total, because it is too frequent.
 * - refusal: only if it was denied.
 */
export type AuditLevel = 'always' | 'read' | 'counted' | 'refusal';

/** Keyed by service operation name. Unlisted operations count as administration and are always recorded. */
const AUDIT_LEVELS: ReadonlyMap<string, AuditLevel> = new Map(
  Object.entries({
    'auth.identify': 'refusal',
    status: 'refusal',
    'leases.keepAlive': 'counted',
    archiveLog: 'read',
    get: 'read',
    scan: 'read',
    range: 'read',
    rangePage: 'read',
    watch: 'read',
    'leases.timeToLive': 'read',
    'leases.list': 'read',
    'auth.status': 'read',
    'auth.user': 'read',
    'auth.users': 'read',
    'auth.role': 'read',
    'auth.roles': 'read',
    'quotas.list': 'read',
    members: 'read',
    clusterStatus: 'read',
    alarms: 'read',
    'upgrade.status': 'read',
    hash: 'read',
    clusterHash: 'read',
  }),
);

/** Audit log names for the operations that the service names differently. */
const AUDIT_NAMES: Readonly<Record<string, string>> = {
  'auth.authenticate': 'login',
  'auth.identify': 'token',
  'auth.renew': 'tokenRenew',
  'auth.status': 'authStatus',
  'auth.user': 'userShow',
  'auth.users': 'userList',
  'auth.role': 'roleShow',
  'auth.roles': 'roleList',
  'leases.keepAlive': 'leaseKeepAlive',
  'leases.timeToLive': 'leaseTimeToLive',
  'leases.list': 'leaseList',
  'quotas.set': 'quotaSet',
  'quotas.remove': 'quotaRemove',
  'quotas.list': 'quotaList',
  'upgrade.status': 'upgradeStatus',
  'upgrade.finish': 'upgradeFinish',
  rangePage: 'range',
  changeAlarm: 'alarm',
};

export const auditLevelOf = (operation: string): AuditLevel => AUDIT_LEVELS.get(operation) ?? 'always';
export const auditNameOf = (operation: string): string => AUDIT_NAMES[operation] ?? operation;

export interface CallDescription {
  readonly operation: string;
  /** JSON fields, each preceded by a comma. */
  readonly fields: string;
}

/** @param answer The result of a write, if there is one. */
export function describeCall(
  call: Pick<ServiceCall, 'operation' | 'request' | 'command'>,
  answer: unknown,
): CallDescription {
  const { operation, request } = call;
  if (operation === 'write') return describeWrite(writtenCommand(call), answer);
  if (operation === 'auth.change') return describeAuthChange(request as AuthRequest);
  const name = auditNameOf(operation);
  switch (operation) {
    case 'auth.user':
    case 'auth.role':
      return { operation: name, fields: textField('name', request) };
    case 'memberPromote':
    case 'memberUpdate':
    case 'memberRemove':
    case 'moveLeader':
      return { operation: name, fields: numberField('member', request) };
    case 'memberAdd':
      return { operation: name, fields: textField('peerAddress', propertyOf(request, 'peerAddress')) };
    case 'compact':
      return { operation: name, fields: numberField('upTo', propertyOf(request, 'revision')) };
    case 'changeAlarm':
      return { operation: name, fields: textField('action', request) };
    case 'leases.timeToLive':
      return { operation: name, fields: typeof request === 'bigint' ? leaseField(request) : '' };
    case 'quotas.set':
    case 'quotas.remove':
      return { operation: name, fields: prefixField(request) };
    default:
      return { operation: name, fields: rangeFields(operation, request) };
  }
}

function describeWrite(command: Command | undefined, answer: unknown): CallDescription {
  if (command === undefined) return { operation: 'write', fields: '' };
  switch (command.type) {
    case 'write': {
      const { operation } = command;
      const keys = new AffectedKeys();
      keys.add(operation.key, operation.type === 'delete' ? operation.end : undefined);
      const lease = operation.type === 'put' && operation.lease !== 0n ? leaseField(operation.lease) : '';
      return { operation: operation.type, fields: keys.fields() + lease };
    }
    case 'txn':
      return describeTxn(command, propertyOf(answer, 'succeeded'));
    case 'leaseGrant': {
      const granted = propertyOf(answer, 'lease');
      const lease = typeof granted === 'bigint' ? granted : command.lease;
      return { operation: 'leaseGrant', fields: leaseField(lease) };
    }
    case 'leaseRevoke':
      return { operation: 'leaseRevoke', fields: leaseField(command.lease) };
    case 'openSession':
      return { operation: 'sessionOpen', fields: numberField('session', propertyOf(answer, 'session')) };
    case 'closeSession':
      return { operation: 'sessionClose', fields: numberField('session', command.session) };
    case 'compact':
      return { operation: 'compact', fields: numberField('upTo', command.revision) };
    case 'alarm':
      return { operation: 'alarm', fields: textField('action', command.action) };
    case 'quota':
      return {
        operation: command.limits === undefined ? 'quotaRemove' : 'quotaSet',
        fields: prefixField(command.prefix),
      };
    default:
      return { operation: command.type, fields: '' };
  }
}

/**
 * Describes the executed branch, or both branches if neither ran. Lists written keys first, then keys that
 * are only read or compared.
 */
function describeTxn(txn: TxnBody, succeeded: unknown): CallDescription {
  const keys = new AffectedKeys();
  const readKeys = new AffectedKeys();
  if (succeeded !== false) addOperations(txn.success, keys, readKeys);
  if (succeeded !== true) addOperations(txn.failure, keys, readKeys);
  for (const { key, end } of txn.compares) readKeys.add(key, end);
  const readFields = readKeys.fields();
  const branch = typeof succeeded === 'boolean' ? `,"succeeded":${succeeded}` : '';
  return {
    operation: 'txn',
    fields: `${keys.fields()}${readFields === '' ? '' : `,"looked":{${readFields.slice(1)}}`}${branch}`,
  };
}

function addOperations(operations: readonly Operation[], keys: AffectedKeys, readKeys: AffectedKeys): void {
  for (const operation of operations) {
    if (operation.type === 'txn') {
      addOperations(operation.success, keys, readKeys);
      addOperations(operation.failure, keys, readKeys);
      for (const { key, end } of operation.compares) readKeys.add(key, end);
    } else if (operation.type === 'range') readKeys.add(operation.key, operation.end);
    else keys.add(operation.key, operation.type === 'delete' ? operation.end : undefined);
  }
}

function describeAuthChange(change: AuthRequest): CallDescription {
  const operation =
    change.type === 'enable' ? 'authEnable' : change.type === 'disable' ? 'authDisable' : change.type;
  let fields = '';
  if ('user' in change) fields += textField('name', change.user);
  if ('role' in change) fields += textField('role', change.role);
  if (change.type === 'roleGrant' || change.type === 'roleRevoke') {
    const { key, end } = change.type === 'roleGrant' ? change.grant : change;
    const keys = new AffectedKeys();
    keys.add(key, end);
    const action = actionOf({ key, end });
    if (action !== undefined) return { operation, fields: fields + textField('action', action) };
    fields += keys.fields();
    if (change.type === 'roleGrant') fields += textField('right', change.grant.kind);
  }
  return { operation, fields };
}

function rangeFields(operation: string, request: unknown): string {
  const key = propertyOf(request, 'key') ?? propertyOf(request, 'start');
  if (!(key instanceof Uint8Array)) return '';
  const end = propertyOf(request, 'end');
  const keys = new AffectedKeys();
  // A scan without an end goes to the last key.
  keys.add(key, end instanceof Uint8Array ? end : operation === 'scan' ? USER_SPACE_END : undefined);
  return keys.fields();
}

function propertyOf(object: unknown, name: string): unknown {
  return typeof object === 'object' && object !== null ? Reflect.get(object, name) : undefined;
}

const textField = (name: string, text: unknown): string =>
  typeof text === 'string' ? `,"${name}":${jsonText(toAuditText(text))}` : '';

const numberField = (name: string, value: unknown): string =>
  typeof value === 'number' && Number.isSafeInteger(value) ? `,"${name}":${value}` : '';

/** Written as a string, because a 64-bit lease id does not fit a JSON number. */
const leaseField = (lease: bigint): string => `,"lease":"${lease}"`;

function prefixField(prefix: unknown): string {
  if (!(prefix instanceof Uint8Array)) return '';
  const keys = new AffectedKeys();
  keys.add(prefix, undefined);
  return keys.fields().replace('"keys":[', '"prefix":').replace(/\]$/, '');
}
