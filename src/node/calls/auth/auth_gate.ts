/**
 * Authorizes callers against the users and permissions that this node has applied.
 *
 * Services call the gate before they touch data. For example, a get calls `checkKeys(identity, key,
 * undefined)`, which throws PERMISSION_DENIED unless one of the user's roles may read the key. A follower's
 * permissions may be stale, so the helpers below the class repeat a denied check after a read barrier.
 *
 * A read's permission check is valid only for data that is read in the same event loop turn, because
 * permissions may change afterwards. A write's permission is checked again when the write is applied.
 *
 * Invariant: with auth enabled, a caller with a missing or stale identity is always denied.
 */

import { KvError, refusalError } from '../../../foundation/errors.ts';
import type { Clock } from '../../../foundation/ports.ts';
import type { MaybePromise } from '../../../foundation/record.ts';
import type { AuthTable, UserPermissions } from '../../../kv/auth/auth.ts';
import {
  allowingEmptyRanges,
  checkCommandAccess,
  isEmptyRange,
  mayRead,
} from '../../../kv/auth/auth_check.ts';
import { denial, keysDenial, leaseDenial, rootDenial } from '../../../kv/auth/denial.ts';
import { type AuthChange, ROOT } from '../../../kv/model/auth_types.ts';
import type { PlainCommand, Refusal } from '../../../kv/model/command.ts';
import { USER_SPACE_END, USER_SPACE_START } from '../../../kv/model/keyspace.ts';
import { type AdministrationCall, CALLS, COMMAND_CALLS } from '../../../service/calls.ts';
import { type Identity, INTERNAL_IDENTITY, UNKNOWN_USER_GENERATION } from '../../../service/identity.ts';
import type { MayAccess } from '../../../service/limits/quota_rate_limiter.ts';
import { ACTIONS, type AdminAction, actionKey, actionOf } from '../../../wire/commands/actions.ts';
import type { AuthRequest } from '../../../wire/messages/messages.ts';
import { isDrawnFor } from './lease_ids.ts';

export class AuthGate {
  readonly auth: AuthTable;
  readonly #clock: Clock;

  constructor(auth: AuthTable, clock: Clock) {
    this.auth = auth;
    this.#clock = clock;
  }

  /**
   * Validates the identity and returns its user name. The name is empty for peer nodes and for callers in
   * this process. Those may do anything.
   * REQUIRES: auth is enabled.
   * @throws KvError USER_EMPTY if there is no identity, UNAUTHENTICATED if it is stale or expired
   */
  userOf(identity: Identity | undefined): string {
    if (identity === undefined)
      throw new KvError('USER_EMPTY', 'authentication is enabled, but the request has no credentials');
    const refusal = this.#validateIdentity(identity);
    if (refusal?.code === 'USER_EMPTY')
      throw new KvError(refusal.code, refusal.message, { details: { reason: 'unknownCertificateUser' } });
    throwIfRefused(refusal);
    return identity.user;
  }

  #validateIdentity({ user, generation, expiresAtMs, isKeyWithdrawn }: Identity): Refusal | undefined {
    if (user === '') return undefined;
    if (generation === UNKNOWN_USER_GENERATION)
      return {
        code: 'USER_EMPTY',
        message: `authentication is enabled, but user ${user} of the client certificate does not exist`,
      };
    if (this.auth.user(user)?.generation !== generation)
      return {
        code: 'UNAUTHENTICATED',
        message: 'the user, the password or the token secret has changed: authenticate again',
      };
    if (expiresAtMs !== 0 && expiresAtMs <= this.#clock.wallMs())
      return { code: 'UNAUTHENTICATED', message: 'the token has expired: authenticate again' };
    if (isKeyWithdrawn?.())
      return {
        code: 'UNAUTHENTICATED',
        message: 'the signing key of the token was revoked: authenticate again',
      };
    return undefined;
  }

  /** Whether the caller has root permissions, according to local state. */
  isRoot(identity: Identity | undefined): boolean {
    if (identity === undefined || this.#validateIdentity(identity) !== undefined) return false;
    return identity.user === '' || this.auth.permissionsOf(identity.user).root;
  }

  /**
   * Authorizes a read of [key, end), or of `key` if there is no `end`. An empty range needs no permission,
   * because it contains no key.
   * @throws KvError PERMISSION_DENIED, or the errors of `userOf`
   */
  checkKeys(identity: Identity | undefined, key: Uint8Array, end: Uint8Array | undefined): void {
    if (!this.auth.enabled) return;
    const user = this.userOf(identity);
    if (user === '' || isEmptyRange(key, end)) return;
    if (!mayRead(this.auth.permissionsOf(user), key, end))
      throw refusalError(keysDenial(user, 'read', key, end));
  }

  /**
   * Throws PERMISSION_DENIED unless the caller may read all of `keys`, which are attached to a lease. The
   * error names the lease but no key, because the keys may belong to another user.
   */
  checkLeaseKeys(identity: Identity | undefined, lease: bigint, keys: readonly Uint8Array[]): void {
    if (!this.auth.enabled) return;
    const user = this.userOf(identity);
    if (user !== '' && !keys.every((key) => mayRead(this.auth.permissionsOf(user), key, undefined)))
      throw refusalError(leaseDenial(user, 'read', lease));
  }

  /**
   * Authorizes a scan. Without `end`, it extends to the end of the user keyspace.
   * @throws the errors of `checkKeys`
   */
  checkScan(identity: Identity | undefined, start: Uint8Array, end: Uint8Array | undefined): void {
    this.checkKeys(identity, start, end ?? USER_SPACE_END);
  }

  /** Whether this node's applied permissions allow the caller's write or read. Does not throw on a denial. */
  readonly mayAccess: MayAccess = (identity, access) => {
    if (!this.auth.enabled) return true;
    if (identity === undefined || this.#validateIdentity(identity) !== undefined) return false;
    const { user } = identity;
    if (user === '') return true;
    return 'type' in access
      ? checkCommandAccess(this.auth, user, allowingEmptyRanges(access), noKeys) === undefined
      : mayRead(this.auth.permissionsOf(user), access.key, access.end);
  };

  /**
   * Authorizes a call that needs the root role or an admin action (a right that a role can grant, such as
   * `users`).
   * @throws the errors of `checkKeys`
   */
  checkCall(identity: Identity | undefined, call: AdministrationCall): void {
    this.checkAction(identity, CALLS[call].needs);
  }

  /**
   * Throws unless the caller has the root role, or one of the administrative rights `action` and `instead`.
   */
  checkAction(identity: Identity | undefined, action: AdminAction, instead = action): void {
    if (!this.auth.enabled) return;
    const user = this.userOf(identity);
    if (user === '' || [action, instead].some((one) => hasAction(this.auth.permissionsOf(user), one))) return;
    throw refusalError(denial(user, `the admin action ${action} or the root role`, { action }));
  }

  /**
   * Authorizes a change to users or roles.
   * @throws the errors of `checkKeys`
   */
  checkChange(identity: Identity | undefined, change: AuthChange | AuthRequest): void {
    // Changes to users and roles need the admin right that `checkCall` checks. The exception is `rotate`,
    // which replaces the secret that signs tokens. Only root may do that, as `refuseEscalation` enforces
    // below. `checkCall` is skipped for it, because its error would wrongly suggest that the admin right is
    // enough.
    if (change.type !== 'rotate') this.checkCall(identity, 'auth.change');
    if (!this.auth.enabled) return;
    const user = this.userOf(identity);
    if (user !== '') throwIfRefused(refuseEscalation(this.auth, user, change));
  }

  /**
   * Throws unless `user` may run the command. If the command names a lease, the permissions on that lease's
   * keys are not checked here. The state machine checks them when it applies the command.
   * REQUIRES: auth is enabled.
   * @throws KvError SESSION_EXPIRED, or the errors of `checkKeys`
   */
  checkCommand(user: string, command: PlainCommand): void {
    if (user === '') return;
    throwIfRefused(checkCommandAccess(this.auth, user, command, noKeys));
    if (command.type === 'leaseRevoke') this.checkLeaseUser(user, command.lease);
  }

  /**
   * A lease without keys needs no permission on any. So a user who may write nothing at all may renew and
   * revoke only the leases that were granted to that user.
   * @throws KvError PERMISSION_DENIED
   */
  checkLeaseUser(user: string, lease: bigint): void {
    const { root, write } = this.auth.permissionsOf(user);
    if (root || write.overlaps(USER_SPACE_START, USER_SPACE_END) || isDrawnFor(lease, user)) return;
    throw refusalError(leaseDenial(user, 'write', lease));
  }
}

const noKeys = (): readonly Uint8Array[] => [];

function throwIfRefused(refusal: Refusal | undefined): void {
  if (refusal !== undefined) throw refusalError(refusal);
}

/**
 * Checks permissions before a command is proposed. The state machine checks key permissions again when it
 * applies the command. Administrative actions are checked only here.
 *
 * Invariant: a command is denied only after a read barrier, so stale permissions never cause a denial.
 *
 * Returns the identity under which the command is proposed. Rejects with a KvError if it is denied.
 */
export function authorizeWrite(
  gate: AuthGate,
  barrier: () => Promise<void>,
  command: PlainCommand,
  identity: Identity | undefined,
): MaybePromise<Identity | undefined> {
  if (identity?.user === '') return identity;
  const administration = COMMAND_CALLS[command.type];
  if (administration !== undefined) {
    return resolveAdminIdentity(gate, barrier, identity, () => {
      if (command.type === 'authChange') gate.checkChange(identity, command.change);
      else gate.checkCall(identity, administration);
    });
  }
  return checkOrRetry(barrier, () => {
    if (gate.auth.enabled) gate.checkCommand(gate.userOf(identity), command);
    return identity;
  });
}

/**
 * Runs `check`. If it throws a KvError, waits for a read barrier and runs it again, because this node's
 * permissions may have been stale.
 */
export async function checkWithBarrierRetry<T>(barrier: () => Promise<void>, check: () => T): Promise<T> {
  return checkOrRetry(barrier, check);
}

function checkOrRetry<T>(barrier: () => Promise<void>, check: () => T): MaybePromise<T> {
  try {
    return check();
  } catch (error) {
    if (!(error instanceof KvError)) throw error;
    return barrier().then(check);
  }
}

/**
 * Returns the identity under which an admin call is proposed or forwarded to the leader.
 *
 * A root user keeps their identity, which is checked again on the leader or during apply. Any other user
 * needs an admin action (a right that a role can grant). `check` verifies the right on this node, after a
 * read barrier, and the call then proceeds under the unrestricted `INTERNAL_IDENTITY`. It cannot proceed
 * under the user's own identity: the state machine knows no admin actions, and would reject the command
 * during apply.
 *
 * As a result, revoking the right does not stop a call that is already in flight.
 * @param barrier resolves when this node has applied everything that the cluster had committed
 * @throws any error that `check` throws after the barrier
 */
export async function resolveAdminIdentity(
  gate: AuthGate,
  barrier: () => Promise<void>,
  identity: Identity | undefined,
  check: () => void,
): Promise<Identity | undefined> {
  if (!gate.auth.enabled || gate.isRoot(identity)) return identity;
  await barrier();
  // Auth was disabled during the wait. Keep the caller's identity instead of the unrestricted internal one,
  // so that the command is still checked if auth is enabled again before it is applied.
  if (!gate.auth.enabled) return identity;
  check();
  return gate.isRoot(identity) ? identity : INTERNAL_IDENTITY;
}

function hasAction({ root, write }: UserPermissions, action: AdminAction): boolean {
  return root || write.coversKey(actionKey(action));
}

/**
 * Prevents privilege escalation by non-root users who have the admin action `users`, the right to manage
 * users and roles. Returns a refusal if the change would escalate the user's privileges, otherwise undefined.
 *
 * By design, such users can grant themselves any key permission. They cannot change the root role or its
 * holders, or enable or disable auth. They also cannot obtain an action that they lack, whether by granting
 * it, granting a role with it, or changing the password of a user who has it.
 *
 * This check runs before the change is logged, so root may change the permissions in between. The user gains
 * nothing from that race: the outcome is the same as if the user's change had come just before root's.
 * REQUIRES: auth is enabled, and the user has the `users` action.
 */
export function refuseEscalation(
  auth: AuthTable,
  user: string,
  change: AuthChange | AuthRequest,
): Refusal | undefined {
  const caller = auth.permissionsOf(user);
  if (caller.root) return undefined;
  switch (change.type) {
    case 'enable':
    case 'disable':
      return rootDenial(user, 'enable or disable authentication');
    case 'rotate':
      return rootDenial(user, 'replace the token secret');
    case 'userAdd':
      return undefined;
    case 'userDelete':
    case 'userRevokeRole':
      return refuseRootUser(auth, user, change.user);
    case 'userChangePassword':
      return (
        refuseRootUser(auth, user, change.user) ??
        refuseExtraActions(user, caller, auth.permissionsOf(change.user))
      );
    case 'userGrantRole':
      return refuseRootUser(auth, user, change.user) ?? refuseRole(auth, user, change.role);
    case 'roleAdd':
    case 'roleDelete':
    case 'roleRevoke':
      return refuseRootRole(user, change.role);
    case 'roleGrant': {
      const action = actionOf(change.grant);
      const lacking =
        action !== undefined && !hasAction(caller, action) ? missingAction(user, action) : undefined;
      return refuseRootRole(user, change.role) ?? lacking;
    }
  }
}

function refuseRootUser(auth: AuthTable, user: string, target: string): Refusal | undefined {
  return auth.permissionsOf(target).root
    ? rootDenial(user, 'change a user who has the root role')
    : undefined;
}

function refuseRootRole(user: string, role: string): Refusal | undefined {
  return role === ROOT ? rootDenial(user, 'change, grant or revoke the root role') : undefined;
}

function refuseRole(auth: AuthTable, user: string, role: string): Refusal | undefined {
  const caller = auth.permissionsOf(user);
  const granted = auth.role(role)?.grants.map(actionOf) ?? [];
  const lacking = granted.find((action) => action !== undefined && !hasAction(caller, action));
  return refuseRootRole(user, role) ?? (lacking && missingAction(user, lacking));
}

function refuseExtraActions(
  user: string,
  caller: UserPermissions,
  target: UserPermissions,
): Refusal | undefined {
  const lacking = ACTIONS.find((action) => hasAction(target, action) && !hasAction(caller, action));
  return lacking && missingAction(user, lacking);
}

function missingAction(user: string, action: AdminAction): Refusal {
  return denial(user, `the admin action ${action} to grant it, or to manage a user who has it`, { action });
}
