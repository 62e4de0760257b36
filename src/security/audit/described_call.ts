/**
 * Describes a service call for the audit log: the caller, the operation and the keys, users or members that
 * it affects.
 *
 * Invariants:
 * - Fields are selected explicitly, so values, passwords and tokens are never recorded.
 * - Operation names come from a fixed list.
 * - At most `MAX_LISTED` keys and ranges are listed, and the jobs that fit a line. `more` counts the rest.
 */
import { isBytes, propertyOf } from '../../foundation/is_object.ts';
import type { Command, TxnBody } from '../../kv/model/command.ts';
import { USER_SPACE_END, userKey } from '../../kv/model/keyspace.ts';
import { jobKeyOf } from '../../layer_rules/queue/job_of_key.ts';
import type { WorkRequest } from '../../layer_rules/queue/work_codec.ts';
import type { Caller } from '../../service/caller.ts';
import type { Identity } from '../../service/identity.ts';
import type { ServiceCall } from '../../service/pipeline.ts';
import { writtenCommand } from '../../service/pipeline.ts';
import { actionOf } from '../../wire/commands/actions.ts';
import type { AuthRequest } from '../../wire/messages/messages.ts';
import { jsonBytes, textField } from './audit_text.ts';
import { MAX_LINE_BYTES } from './chain.ts';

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
    'auth.admit': 'refusal',
    status: 'refusal',
    clocks: 'refusal',
    'leases.keepAlive': 'counted',
    get: 'read',
    scan: 'read',
    range: 'read',
    rangePage: 'read',
    watch: 'read',
    queueActivity: 'read',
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
    readBarrier: 'read',
    'upgrade.status': 'read',
    hash: 'read',
    clusterHash: 'read',
  }),
);

/** Audit log names for the operations that the service names differently. */
const AUDIT_NAMES: Readonly<Record<string, string>> = {
  'auth.authenticate': 'login',
  'auth.logOut': 'logout',
  'auth.identify': 'token',
  'auth.admit': 'largeRequest',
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

type JobResult = Pick<WorkRequest['changes'][number], 'id' | 'action'>;

interface CallDescription {
  readonly operation: string;
  /** JSON fields, each preceded by a comma. */
  readonly fields: string;
}

/** @param answer The result of the call, if it has one. */
export function describeCall(
  call: Pick<ServiceCall, 'operation' | 'request' | 'argument' | 'command'>,
  answer: unknown,
): CallDescription {
  const { operation, request, argument } = call;
  if (operation === 'write') return describeWrite(writtenCommand(call), answer);
  if (operation === 'auth.change') return describeAuthChange(request as AuthRequest);
  return { operation: auditNameOf(operation), fields: requestFields(operation, request, argument, answer) };
}

function requestFields(operation: string, request: unknown, argument: unknown, answer: unknown): string {
  switch (operation) {
    case 'auth.user':
    case 'auth.role':
      return textField('name', request);
    case 'memberPromote':
    case 'discardCopy':
      return numberField('member', request);
    case 'memberRemove':
      return typeof request === 'number'
        ? numberField('member', request)
        : `${numberField('member', propertyOf(request, 'id'))},"force":true`;
    case 'moveLeader':
      return numberField('member', answer ?? request);
    case 'memberAdd':
      return numberField('member', propertyOf(answer, 'id')) + addressFields(request);
    case 'memberUpdate':
      return numberField('member', request) + textField('peerAddress', argument) + addressFields(argument);
    case 'compact':
      return numberField('upTo', propertyOf(request, 'revision'));
    case 'reclaim':
      return textField('scope', request) + numberField('upTo', propertyOf(answer, 'compactRevision'));
    case 'reclaimMember': {
      const step = propertyOf(answer, 'problem') ? 'incomplete' : propertyOf(answer, 'step');
      return (
        numberField('member', propertyOf(request, 'member')) +
        textField('scope', propertyOf(request, 'scope')) +
        textField('step', step)
      );
    }
    case 'changeAlarm':
      return alarmFields(request, argument);
    case 'leases.keepAlive':
    case 'leases.timeToLive':
      return typeof request === 'bigint' ? leaseField(request) : '';
    case 'quotas.set':
    case 'quotas.remove':
      return quotaFields(request, argument);
    case 'work':
      return workFields(request as WorkRequest, answer);
    case 'upgrade.finish':
      return numberField('level', propertyOf(answer, 'level'));
    case 'archiveLog': {
      const count = propertyOf(propertyOf(answer, 'entries'), 'length');
      return numberField('fromIndex', propertyOf(request, 'from')) + numberField('entries', count);
    }
    default:
      return rangeFields(operation, request);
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
      const setsTtl = operation.type === 'touch' || (operation.type !== 'delete' && operation.ttlMs > 0);
      const ttl = setsTtl ? numberField('ttlMs', operation.ttlMs) : '';
      return { operation: operation.type, fields: keys.fields() + lease + ttl };
    }
    case 'txn':
      return describeTxn(command, answer);
    case 'leaseGrant': {
      const granted = propertyOf(answer, 'lease');
      const lease = typeof granted === 'bigint' ? granted : command.lease;
      return {
        operation: 'leaseGrant',
        fields: leaseField(lease) + numberField('ttlMs', propertyOf(answer, 'ttlMs') ?? command.ttlMs),
      };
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
      return { operation: 'alarm', fields: alarmFields(command.action, command.alarm) };
    case 'quota':
      return {
        operation: command.limits === undefined ? 'quotaRemove' : 'quotaSet',
        fields: quotaFields(command.prefix, command.limits),
      };
    case 'import':
      return { operation: 'import', fields: textField('step', command.step) };
    default:
      return { operation: command.type, fields: '' };
  }
}

/**
 * Describes the executed branch, or both branches if neither ran. Lists written keys first, then keys that
 * are only read or compared.
 */
function describeTxn(txn: TxnBody, answer: unknown): CallDescription {
  const keys = new AffectedKeys();
  const readKeys = new AffectedKeys();
  const acks: JobResult[] = [];
  addTxnKeys(txn, answer, keys, readKeys, acks);
  const succeeded = propertyOf(answer, 'succeeded');
  const readFields = readKeys.fields();
  const branch = typeof succeeded === 'boolean' ? `,"succeeded":${succeeded}` : '';
  return {
    operation: 'txn',
    fields: `${keys.fields()}${readFields === '' ? '' : `,"looked":{${readFields.slice(1)}}`}${branch}${resultFields(acks, undefined, undefined)}`,
  };
}

function addTxnKeys(
  txn: TxnBody,
  result: unknown,
  keys: AffectedKeys,
  readKeys: AffectedKeys,
  acks: JobResult[],
): void {
  const [succeeded, results] = [propertyOf(result, 'succeeded'), propertyOf(result, 'results')];
  const operations =
    succeeded === undefined ? [...txn.success, ...txn.failure] : succeeded ? txn.success : txn.failure;
  for (const [at, operation] of operations.entries()) {
    if (operation.type === 'txn') addTxnKeys(operation, propertyOf(results, at), keys, readKeys, acks);
    else if (operation.type === 'range') readKeys.add(operation.key, operation.end);
    else keys.add(operation.key, operation.type === 'delete' ? operation.end : undefined);
  }
  for (const { key, end } of txn.compares) readKeys.add(key, end);
  if (succeeded === true) for (const id of acknowledgedBy(txn)) acks.push({ id, action: { type: 'ack' } });
}

/** A program acknowledges a job by deleting its claim and its payload, if the claim is still its own. */
function acknowledgedBy({ compares, success }: TxnBody): string[] {
  const jobIn = (section: string, key: Uint8Array): string[] => {
    const found = jobKeyOf(key, '');
    return found?.section === section ? [found.job] : [];
  };
  const held = compares.flatMap(({ target, key }) =>
    target === 'createRevision' ? jobIn('active', key) : [],
  );
  if (held.length === 0) return [];
  const deleted = new Set(success.flatMap((one) => (one.type === 'delete' ? jobIn('value', one.key) : [])));
  return held
    .filter((job) => deleted.has(job))
    .map((job) => Buffer.from(job.slice(job.lastIndexOf('\0') + 1), 'latin1').toString());
}

const AUTH_OPERATIONS: Partial<Record<AuthRequest['type'], string>> = {
  enable: 'authEnable',
  disable: 'authDisable',
  rotate: 'authRotate',
};

function describeAuthChange(change: AuthRequest): CallDescription {
  const operation = AUTH_OPERATIONS[change.type] ?? change.type;
  let fields = '';
  if ('user' in change) fields += textField('name', change.user);
  if (change.type === 'userAdd' || change.type === 'userChangePassword')
    fields += `,"hasPassword":${change.password !== undefined}`;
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
  if (!isBytes(key)) return '';
  const end = propertyOf(request, 'end');
  const keys = new AffectedKeys();
  // A scan without an end goes to the last key.
  keys.add(key, isBytes(end) ? end : operation === 'scan' ? USER_SPACE_END : undefined);
  return keys.fields();
}

const numberField = (name: string, value: unknown): string =>
  typeof value === 'number' && Number.isSafeInteger(value) ? `,"${name}":${value}` : '';

/** Written as a string, because a 64-bit lease id does not fit a JSON number. */
const leaseField = (lease: bigint): string => `,"lease":"${lease}"`;

const addressFields = (addresses: unknown): string =>
  ['peerAddress', 'clientAddress'].map((name) => textField(name, propertyOf(addresses, name))).join('');

const alarmFields = (action: unknown, alarm: unknown): string =>
  textField('action', action) +
  textField('alarm', propertyOf(alarm, 'type')) +
  numberField('member', propertyOf(alarm, 'member'));

function quotaFields(prefix: unknown, limits: unknown): string {
  if (!isBytes(prefix)) return '';
  const fields = ['maxBytes', 'maxKeys', 'maxRequestsPerSecond'].map((name) =>
    numberField(name, propertyOf(limits, name)),
  );
  return `,"prefix":${jsonBytes(userKey(prefix))}${fields.join('')}`;
}

const workFields = ({ prefix, changes }: WorkRequest, answer: unknown): string =>
  quotaFields(prefix, undefined) +
  numberField('changes', changes.length) +
  numberField('claims', propertyOf(propertyOf(answer, 'jobs'), 'length')) +
  resultFields(changes, propertyOf(answer, 'applied'), propertyOf(answer, 'dead'));

/** Lists what a worker has reported for each job, except extensions. A job's error is the user's data. */
function resultFields(changes: readonly JobResult[], applied: unknown, dead: unknown): string {
  const listed: string[] = [];
  let [bytes, more] = [0, 0];
  for (const [at, { id, action }] of changes.entries()) {
    if (action.type === 'extend') continue;
    const wasLast = Array.isArray(dead) && dead.includes(at);
    const how = action.type === 'fail' && (action.isFinal || wasLast) ? 'dead' : action.type;
    const item = `{"how":"${how}"${textField('id', id)}${propertyOf(applied, at) === false ? ',"lost":true' : ''}}`;
    bytes += Buffer.byteLength(item) + 1;
    if (bytes <= MAX_LINE_BYTES / 2) listed.push(item);
    else more++;
  }
  return listed.length === 0
    ? ''
    : `,"jobs":[${listed.join()}]${more === 0 ? '' : numberField('more', more)}`;
}

const MAX_LISTED = 16;

class AffectedKeys {
  #keys = '';
  #ranges = '';
  #listed = 0;
  #more = 0;

  /** Adds a range, or a single key if `end` is undefined. Both arguments are in stored form. */
  add(key: Uint8Array, end: Uint8Array | undefined): void {
    if (this.#listed === MAX_LISTED) {
      this.#more++;
      return;
    }
    this.#listed++;
    if (end === undefined) this.#keys += `${this.#keys === '' ? '' : ','}${keyToJson(key)}`;
    else this.#ranges += `${this.#ranges === '' ? '' : ','}{"from":${keyToJson(key)}${endField(end)}}`;
  }

  /** Returns the JSON fields, each preceded by a comma. */
  fields(): string {
    const keys = this.#keys === '' ? '' : `,"keys":[${this.#keys}]`;
    const ranges = this.#ranges === '' ? '' : `,"ranges":[${this.#ranges}]`;
    return keys + ranges + (this.#more === 0 ? '' : `,"more":${this.#more}`);
  }
}

const keyToJson = (key: Uint8Array): string => jsonBytes(userKey(key));

/** Omits `to` for a range that extends to the end of the key space. */
function endField(end: Uint8Array): string {
  return end.length === 1 && end[0] === USER_SPACE_END[0] ? '' : `,"to":${keyToJson(end)}`;
}

export interface CallOrigin {
  readonly identity?: Identity | undefined;
  readonly caller?: Caller | undefined;
}

/**
 * Returns the JSON fields, each preceded by a comma.
 * @param natsServer HOST:PORT of the node's NATS server, which does not reveal the addresses of its clients.
 * @param claimedUser The unverified user name from a login attempt or a certificate.
 */
export function callerFields(
  { identity, caller }: CallOrigin,
  natsServer?: string,
  claimedUser?: unknown,
): string {
  let fields = '';
  if (typeof claimedUser === 'string') fields = textField('user', claimedUser);
  else if (identity !== undefined && identity.user !== '') {
    // A certificate identity never expires, whereas a password login issues a token that does.
    const isCertificate = identity.expiresAtMs === 0 && caller?.certificateName === identity.user;
    fields = `${textField('user', identity.user)},"by":"${isCertificate ? 'certificate' : 'token'}"`;
  }
  if (caller === undefined) return fields;
  fields += `,"door":"${caller.door}"`;
  const relay = caller.door === 'nats' && natsServer !== undefined ? `nats://${natsServer}` : undefined;
  return (
    fields + textField('address', caller.address ?? relay) + textField('certificate', caller.certificateName)
  );
}
