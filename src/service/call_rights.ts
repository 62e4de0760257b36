/**
 * What each call of the service needs where rights are enforced: the one table, which the gate of every node reads (node/calls/auth/auth_gate.ts).
 *
 * Invariant: a call or a command without a row does not compile, so nothing new is allowed by oversight.
 */
import type { PlainCommand } from '../kv/model/command.ts';
import type { AdminAction } from '../wire/commands/actions.ts';
import type { Service } from './service.ts';

type MethodsOf<Part> = {
  [Name in keyof Part & string]: Part[Name] extends (...call: never[]) => unknown ? Name : never;
}[keyof Part & string];

/** A call by name; one of a part of the service with the part before it: `quotas.set`. */
export type CallName = {
  [Name in keyof Service & string]: Service[Name] extends (...call: never[]) => unknown
    ? Name
    : `${Name}.${MethodsOf<Service[Name]>}`;
}[keyof Service & string];

/** An action; or `keys`: rights to the keys concerned, `user`: to be a user, `nothing`. The role root has all of them. */
export type Need = AdminAction | 'keys' | 'user' | 'nothing';

export const CALL_RIGHTS = {
  // Commands of administration need what their calls need: COMMAND_CALLS.
  write: 'keys',
  get: 'keys',
  scan: 'keys',
  range: 'keys',
  rangePage: 'keys',
  watch: 'keys',
  'leases.keepAlive': 'user',
  // The keys of a lease: the right to read them, too.
  'leases.timeToLive': 'user',
  'leases.list': 'user',
  'auth.authenticate': 'nothing',
  'auth.identify': 'nothing',
  'auth.renew': 'nothing',
  'auth.identifyCertificate': 'nothing',
  'auth.status': 'nothing',
  // Some changes need the role root all the same: node/calls/auth/escalation.ts.
  'auth.change': 'users',
  // Users may look at themselves and their own roles without it.
  'auth.user': 'users',
  'auth.role': 'users',
  'auth.users': 'users',
  'auth.roles': 'users',
  // Clients find the nodes by these.
  members: 'nothing',
  knownMembers: 'nothing',
  status: 'nothing',
  summary: 'nothing',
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
  // Doors count requests by it; they show it to nobody.
  'quotas.inForce': 'nothing',
  'upgrade.status': 'nothing',
  'upgrade.finish': 'members',
  alarms: 'nothing',
  changeAlarm: 'alarms',
  hash: 'maintenance',
  clusterHash: 'maintenance',
} as const satisfies Record<CallName, Need>;

/** A call that needs an action. */
export type AdministrationCall = {
  [Call in CallName]: (typeof CALL_RIGHTS)[Call] extends AdminAction ? Call : never;
}[CallName];

/** The call that a command stands for, where it is one of administration. undefined: rights to keys decide, or only nodes may send it (kv/auth/auth_check.ts). */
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
