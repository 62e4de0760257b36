/**
 * Authorizes a user's command by checking everything that it may read or write, in every branch.
 *
 * - Compares, ranges and `prevKv` need read permission.
 * - Puts, touches and deletes need write permission. An increment needs both.
 * - A put that appends its revision needs them for every key that it could get.
 * - Attaching a key to a lease or revoking a lease needs write permission on all its keys, because ending the
 *   lease deletes them.
 * - An empty range needs no permission if its transaction says so. Otherwise it is denied, as in the releases
 *   that may have applied the same entry.
 * - Commands on users, roles or the whole store need the root role. A command authorized by an admin action
 *   is applied as an internal command instead (node/calls/auth/auth_gate.ts).
 *
 * Invariants:
 * - Any command that is not explicitly allowed needs the root role.
 * - The result depends only on replicated state.
 */

import { compareKeys } from '../../foundation/record.ts';
import type { Compare, Operation, PlainCommand, Refusal, TxnBody, WriteId } from '../model/command.ts';
import { prefixEnd } from '../model/keyspace.ts';
import { keyWithRevision } from '../model/revision_keys.ts';
import type { AuthTable, UserPermissions } from './auth.ts';
import { denial, type KeyPermission, keysDenial, leaseDenial, rootDenial } from './denial.ts';

/** Returns the keys attached to a lease. An unknown lease has none. */
export type LeaseKeys = (lease: bigint) => Iterable<Uint8Array>;

const SESSION_NOT_OWNED: Refusal = {
  code: 'SESSION_EXPIRED',
  message: 'the session belongs to another user',
};

/** Whether `permissions` allow reading [key, end), or `key` if there is no `end`. */
export function mayRead(
  { root, read }: UserPermissions,
  key: Uint8Array,
  end: Uint8Array | undefined,
): boolean {
  return root || (end === undefined ? read.coversKey(key) : read.coversRange(key, end));
}

/**
 * Returns a refusal if the user may not run the command, otherwise undefined.
 * REQUIRES: auth is enabled.
 */
export function checkCommandAccess(
  auth: AuthTable,
  user: string,
  command: PlainCommand,
  leaseKeys: LeaseKeys,
): Refusal | undefined {
  if (auth.user(user) === undefined) return denial(user, 'an account', {});
  const refusal = new CommandCheck(user, auth.permissionsOf(user), leaseKeys).command(command);
  if (refusal !== undefined) return refusal;
  return auth.sessionOwners.deniesAccess(user, sessionOf(command)) ? SESSION_NOT_OWNED : undefined;
}

/** Returns a copy with `allowsEmptyRanges` of a transaction that has any, or else the command itself. */
export function allowingEmptyRanges(command: PlainCommand): PlainCommand {
  return command.type === 'txn' && hasEmptyRange(command) ? { ...command, allowsEmptyRanges: true } : command;
}

function hasEmptyRange({ compares, success, failure }: TxnBody): boolean {
  const isIn = (one: Operation): boolean =>
    one.type === 'txn' ? hasEmptyRange(one) : 'end' in one && isEmptyRange(one.key, one.end);
  return compares.some(({ key, end }) => isEmptyRange(key, end)) || success.some(isIn) || failure.some(isIn);
}

export function isEmptyRange(key: Uint8Array, end: Uint8Array | undefined): boolean {
  return end !== undefined && compareKeys(key, end) >= 0;
}

/** Returns the command's session ID, or 0 if it has none. */
function sessionOf(command: PlainCommand): number {
  if ('id' in command) return (command.id satisfies WriteId).session;
  return command.type === 'closeSession' ? command.session : 0;
}

class CommandCheck {
  private readonly user: string;
  private readonly permissions: UserPermissions;
  private readonly leaseKeys: LeaseKeys;
  private checkedLeases: Set<bigint> | undefined;
  private allowsEmptyRanges = false;

  constructor(user: string, permissions: UserPermissions, leaseKeys: LeaseKeys) {
    this.user = user;
    this.permissions = permissions;
    this.leaseKeys = leaseKeys;
  }

  command(command: PlainCommand): Refusal | undefined {
    if (this.permissions.root) return undefined;
    switch (command.type) {
      case 'write':
        return this.operation(command.operation);
      case 'txn':
        this.allowsEmptyRanges = command.allowsEmptyRanges === true;
        return this.txn(command);
      case 'openSession':
      case 'closeSession':
      case 'leaseGrant':
        return undefined;
      case 'leaseRevoke':
        return this.lease(command.lease);
      case 'logOut':
        return command.user === this.user ? undefined : rootDenial(this.user, 'log out another user');
      default:
        return rootDenial(this.user, `run the command ${command.type}`);
    }
  }

  private txn({ compares, success, failure }: TxnBody): Refusal | undefined {
    return this.compares(compares) ?? this.operations(success) ?? this.operations(failure);
  }

  private compares(compares: readonly Compare[]): Refusal | undefined {
    for (const compare of compares) {
      const refusal = this.read(compare.key, compare.end);
      if (refusal !== undefined) return refusal;
    }
    return undefined;
  }

  private operations(operations: readonly Operation[]): Refusal | undefined {
    for (const operation of operations) {
      const refusal = this.operation(operation);
      if (refusal !== undefined) return refusal;
    }
    return undefined;
  }

  private operation(operation: Operation): Refusal | undefined {
    switch (operation.type) {
      case 'put': {
        const { key, appendRevision, prevKv, lease } = operation;
        const refusal = appendRevision
          ? (this.appended('write', key) ?? (prevKv ? this.appended('read', key) : undefined))
          : (this.write(key, undefined) ?? (prevKv ? this.read(key, undefined) : undefined));
        return refusal ?? (lease === 0n ? undefined : this.lease(lease));
      }
      case 'delete':
        return (
          this.write(operation.key, operation.end) ??
          (operation.prevKv ? this.read(operation.key, operation.end) : undefined)
        );
      case 'touch':
        return this.write(operation.key, undefined);
      case 'increment':
        return this.write(operation.key, undefined) ?? this.read(operation.key, undefined);
      case 'range':
        return this.read(operation.key, operation.end);
      case 'txn':
        return this.txn(operation);
    }
  }

  private appended(permission: KeyPermission, prefix: Uint8Array): Refusal | undefined {
    const end = keyWithRevision(prefix, Number.MAX_SAFE_INTEGER);
    if (this.permissions[permission].coversRange(keyWithRevision(prefix, 0), end)) return undefined;
    return keysDenial(this.user, permission, prefix, prefixEnd(prefix));
  }

  /** Revoking a lease or attaching a key to it requires write permission on all of its keys. */
  private lease(lease: bigint): Refusal | undefined {
    this.checkedLeases ??= new Set();
    if (this.checkedLeases.has(lease)) return undefined;
    this.checkedLeases.add(lease);
    for (const key of this.leaseKeys(lease)) {
      if (!this.permissions.write.coversKey(key)) return leaseDenial(this.user, 'write', lease);
    }
    return undefined;
  }

  private read(key: Uint8Array, end: Uint8Array | undefined): Refusal | undefined {
    if (this.allowsEmptyRanges && isEmptyRange(key, end)) return undefined;
    return mayRead(this.permissions, key, end) ? undefined : keysDenial(this.user, 'read', key, end);
  }

  private write(key: Uint8Array, end: Uint8Array | undefined): Refusal | undefined {
    if (this.allowsEmptyRanges && isEmptyRange(key, end)) return undefined;
    const { write } = this.permissions;
    const isCovered = end === undefined ? write.coversKey(key) : write.coversRange(key, end);
    return isCovered ? undefined : keysDenial(this.user, 'write', key, end);
  }
}
