/**
 * Authorizes callers against the users and permissions that this node has applied.
 *
 * A read check holds for the state read in the same event loop turn. A write is checked again during apply.
 *
 * Invariant: with auth enabled, a caller with a missing or stale identity is always denied.
 */
import { KvError } from '../../../foundation/errors.ts';
import type { Clock } from '../../../foundation/ports.ts';
import type { AuthTable } from '../../../kv/auth/auth.ts';
import { checkCommandAccess, checkReadAccess } from '../../../kv/auth/auth_check.ts';
import type { AuthChange } from '../../../kv/model/auth_types.ts';
import type { PlainCommand, Refusal } from '../../../kv/model/command.ts';
import { USER_SPACE_END } from '../../../kv/model/keyspace.ts';
import { type AdministrationCall, CALLS } from '../../../service/calls.ts';
import { type Identity, UNKNOWN_USER_GENERATION } from '../../../service/identity.ts';
import type { MayAccess } from '../../../service/limits/quota_rate_limiter.ts';
import type { AuthRequest } from '../../../wire/messages/messages.ts';
import { hasAction, refuseEscalation } from './escalation.ts';

export class AuthGate {
  readonly auth: AuthTable;
  readonly #clock: Clock;

  constructor(auth: AuthTable, clock: Clock) {
    this.auth = auth;
    this.#clock = clock;
  }

  /**
   * Validates the identity and returns its user name, which is empty for the cluster itself.
   * REQUIRES: auth is enabled.
   * @throws KvError USER_EMPTY if there is no identity, UNAUTHENTICATED if it is stale or expired
   */
  userOf(identity: Identity | undefined): string {
    if (identity === undefined) throw new KvError('USER_EMPTY', 'nobody is named, and rights are enforced');
    throwIfRefused(this.#validateIdentity(identity));
    return identity.user;
  }

  #validateIdentity({ user, generation, expiresAtMs, isKeyWithdrawn }: Identity): Refusal | undefined {
    if (user === '') return undefined;
    if (generation === UNKNOWN_USER_GENERATION)
      return {
        code: 'USER_EMPTY',
        message: `the client certificate names ${user}, who is no user, and rights are enforced`,
      };
    if (this.auth.user(user)?.generation !== generation)
      return { code: 'UNAUTHENTICATED', message: 'the user or the password has changed: authenticate again' };
    if (expiresAtMs !== 0 && expiresAtMs <= this.#clock.wallMs())
      return { code: 'UNAUTHENTICATED', message: 'the token has expired: authenticate again' };
    if (isKeyWithdrawn?.())
      return {
        code: 'UNAUTHENTICATED',
        message: 'the signing key of the token was withdrawn: authenticate again',
      };
    return undefined;
  }

  /** Whether the caller has root permissions, according to local state. */
  isRoot(identity: Identity | undefined): boolean {
    if (identity === undefined || this.#validateIdentity(identity) !== undefined) return false;
    return identity.user === '' || this.auth.permissionsOf(identity.user).root;
  }

  /**
   * Authorizes a read of [key, end), or of `key` if there is no `end`.
   * @throws KvError PERMISSION_DENIED, or the errors of `userOf`
   */
  checkKeys(identity: Identity | undefined, key: Uint8Array, end: Uint8Array | undefined): void {
    if (!this.auth.enabled) return;
    const user = this.userOf(identity);
    if (user === '') return;
    throwIfRefused(checkReadAccess(this.auth.permissionsOf(user), { key, end }));
  }

  /**
   * Authorizes a scan. Without `end`, it extends to the end of the user keyspace.
   * @throws the errors of `checkKeys`
   */
  checkScan(identity: Identity | undefined, start: Uint8Array, end: Uint8Array | undefined): void {
    this.checkKeys(identity, start, end ?? USER_SPACE_END);
  }

  /** Whether the local state lets the caller's write or read pass. */
  readonly mayAccess: MayAccess = (identity, access) => {
    if (!this.auth.enabled) return true;
    if (identity === undefined || this.#validateIdentity(identity) !== undefined) return false;
    const { user } = identity;
    if (user === '') return true;
    const refusal =
      'type' in access
        ? checkCommandAccess(this.auth, user, access, noKeys)
        : checkReadAccess(this.auth.permissionsOf(user), access);
    return refusal === undefined;
  };

  /**
   * Authorizes a call that needs an admin action or the root role.
   * @throws the errors of `checkKeys`
   */
  checkCall(identity: Identity | undefined, call: AdministrationCall): void {
    if (!this.auth.enabled) return;
    const user = this.userOf(identity);
    const action = CALLS[call].needs;
    if (user === '' || hasAction(this.auth.permissionsOf(user), action)) return;
    const message = `permission denied: this needs the action ${action}, or the role root`;
    throw new KvError('PERMISSION_DENIED', message);
  }

  /**
   * Authorizes a change to users or roles.
   * @throws the errors of `checkKeys`
   */
  checkChange(identity: Identity | undefined, change: AuthChange | AuthRequest): void {
    this.checkCall(identity, 'auth.change');
    if (!this.auth.enabled) return;
    const user = this.userOf(identity);
    if (user !== '') throwIfRefused(refuseEscalation(this.auth, user, change));
  }

  /**
   * Authorizes a command, except for the keys attached to leases, which only apply checks.
   * REQUIRES: auth is enabled.
   * @throws KvError SESSION_EXPIRED, or the errors of `checkKeys`
   */
  checkCommand(user: string, command: PlainCommand): void {
    if (user !== '') throwIfRefused(checkCommandAccess(this.auth, user, command, noKeys));
  }
}

const noKeys = (): readonly Uint8Array[] => [];

function throwIfRefused(refusal: Refusal | undefined): void {
  if (refusal !== undefined) throw new KvError(refusal.code, refusal.message);
}
