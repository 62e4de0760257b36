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
import { keyWithRevision } from '../model/revision_keys.ts';
import type { AuthTable, KeysOrRange, UserPermissions } from './auth.ts';

/** Returns the keys attached to a lease. An unknown lease has none. */
export type LeaseKeys = (lease: bigint) => Iterable<Uint8Array>;

const DENIED: Refusal = { code: 'PERMISSION_DENIED', message: 'permission denied' };
const SESSION_NOT_OWNED: Refusal = {
  code: 'SESSION_EXPIRED',
  message: 'the session belongs to another user',
};

/**
 * Returns a refusal if `permissions` do not allow reading the key or range, otherwise undefined.
 * REQUIRES: auth is enabled.
 */
export function checkReadAccess(permissions: UserPermissions, keys: KeysOrRange): Refusal | undefined {
  if (permissions.root) return undefined;
  if (keys.end === undefined) return permissions.read.coversKey(keys.key) ? undefined : DENIED;
  return permissions.read.coversRange(keys.key, keys.end) ? undefined : DENIED;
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
  if (auth.user(user) === undefined) return DENIED;
  const refusal = new CommandCheck(auth.permissionsOf(user), leaseKeys).command(command);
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
  private readonly permissions: UserPermissions;
  private readonly leaseKeys: LeaseKeys;
  private checkedLeases: Set<bigint> | undefined;
  private allowsEmptyRanges = false;

  constructor(permissions: UserPermissions, leaseKeys: LeaseKeys) {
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
      default:
        return DENIED;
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
        const { appendRevision, prevKv, lease } = operation;
        const key = appendRevision ? keyWithRevision(operation.key, 0) : operation.key;
        const end = appendRevision ? keyWithRevision(operation.key, Number.MAX_SAFE_INTEGER) : undefined;
        return (
          this.write(key, end) ??
          (prevKv ? this.read(key, end) : undefined) ??
          (lease === 0n ? undefined : this.lease(lease))
        );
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

  /** Revoking a lease or attaching a key to it requires write permission on all of its keys. */
  private lease(lease: bigint): Refusal | undefined {
    this.checkedLeases ??= new Set();
    if (this.checkedLeases.has(lease)) return undefined;
    this.checkedLeases.add(lease);
    for (const key of this.leaseKeys(lease)) {
      if (!this.permissions.write.coversKey(key)) return DENIED;
    }
    return undefined;
  }

  private read(key: Uint8Array, end: Uint8Array | undefined): Refusal | undefined {
    if (this.allowsEmptyRanges && isEmptyRange(key, end)) return undefined;
    return checkReadAccess(this.permissions, { key, end });
  }

  private write(key: Uint8Array, end: Uint8Array | undefined): Refusal | undefined {
    if (this.allowsEmptyRanges && isEmptyRange(key, end)) return undefined;
    if (end === undefined) return this.permissions.write.coversKey(key) ? undefined : DENIED;
    return this.permissions.write.coversRange(key, end) ? undefined : DENIED;
  }
}
