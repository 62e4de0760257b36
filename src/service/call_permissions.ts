/**
 * The permission that each service call requires when authentication is enabled. node/calls/auth/auth_gate.ts
 * enforces this table on every node.
 *
 * Invariant: a call or command without a row is a compile error, so nothing new is allowed by accident.
 */
import type { PlainCommand } from '../kv/model/command.ts';
import type { AdminAction } from '../wire/commands/actions.ts';
import type { Service } from './service.ts';

type MethodsOf<Part> = {
  [Name in keyof Part & string]: Part[Name] extends (...call: never[]) => unknown ? Name : never;
}[keyof Part & string];

/** The name of a service method. Methods of sub-services are dotted, such as `quotas.set`. */
export type CallName = {
  [Name in keyof Service & string]: Service[Name] extends (...call: never[]) => unknown
    ? Name
    : `${Name}.${MethodsOf<Service[Name]>}`;
}[keyof Service & string];

/**
 * An admin action, 'keys' (permissions on the affected keys), 'user' (any authenticated user), or 'nothing'.
 * The root role satisfies all of them.
 */
export type RequiredPermission = AdminAction | 'keys' | 'user' | 'nothing';

export const CALL_PERMISSIONS = {
  // An admin command sent as a write requires the permission of its call in `COMMAND_CALLS`.
  write: 'keys',
  get: 'keys',
  scan: 'keys',
  range: 'keys',
  rangePage: 'keys',
  watch: 'keys',
  'leases.keepAlive': 'user',
  // Listing a lease's keys also requires read permission on them.
  'leases.timeToLive': 'user',
  'leases.list': 'user',
  'auth.authenticate': 'nothing',
  'auth.identify': 'nothing',
  'auth.renew': 'nothing',
  'auth.identifyCertificate': 'nothing',
  'auth.isEnforced': 'nothing',
  'auth.admit': 'user',
  'auth.status': 'nothing',
  // Some changes also require the root role (node/calls/auth/escalation.ts).
  'auth.change': 'users',
  // Users may read their own account and roles without this action.
  'auth.user': 'users',
  'auth.role': 'users',
  'auth.users': 'users',
  'auth.roles': 'users',
  // Clients use these calls to discover the nodes.
  members: 'nothing',
  knownMembers: 'nothing',
  status: 'nothing',
  summary: 'nothing',
  lineage: 'nothing',
  clusterStatus: 'nothing',
  memberAdd: 'members',
  memberPromote: 'members',
  memberUpdate: 'members',
  memberRemove: 'members',
  moveLeader: 'members',
  snapshot: 'backup',
  archiveLog: 'backup',
  compact: 'compaction',
  'quotas.set': 'quotas',
  'quotas.remove': 'quotas',
  'quotas.list': 'quotas',
  // Doors use this for rate limiting and never expose it to clients.
  'quotas.inForce': 'nothing',
  'upgrade.status': 'nothing',
  'upgrade.finish': 'members',
  alarms: 'nothing',
  changeAlarm: 'alarms',
  hash: 'maintenance',
  clusterHash: 'maintenance',
} as const satisfies Record<CallName, RequiredPermission>;

/** The calls that require an admin action. */
export type AdministrationCall = {
  [Call in CallName]: (typeof CALL_PERMISSIONS)[Call] extends AdminAction ? Call : never;
}[CallName];

/**
 * Maps each admin command to its equivalent call. Undefined means that key permissions apply, or that only
 * nodes may send the command (kv/auth/auth_check.ts).
 */
export const COMMAND_CALLS: Readonly<Record<PlainCommand['type'], AdministrationCall | undefined>> = {
  write: undefined,
  txn: undefined,
  openSession: undefined,
  closeSession: undefined,
  leaseGrant: undefined,
  leaseRevoke: undefined,
  expire: undefined,
  leaseRenew: undefined,
  leaseExpire: undefined,
  quotaCounted: undefined,
  authChange: 'auth.change',
  compact: 'compact',
  alarm: 'changeAlarm',
  quota: 'quotas.set',
};
