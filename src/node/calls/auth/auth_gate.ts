/**
 * Whether who asks may have what is asked for, by the users and rights that this node has applied.
 *
 * What this finds for a read holds for the state that the read is served from, in the same turn; what it finds for a write is checked again when the write is applied.
 *
 * Invariant: where rights are enforced, nothing is allowed to somebody without a name, or with a name that no longer holds.
 */
import { KvError } from '../../../errors.ts';
import type { AuthTable } from '../../../kv/auth/auth.ts';
import { refuseCommand, refuseRead } from '../../../kv/auth/auth_check.ts';
import type { AuthChange } from '../../../kv/model/auth_types.ts';
import type { PlainCommand } from '../../../kv/model/command.ts';
import { USER_SPACE_END } from '../../../kv/model/keyspace.ts';
import type { Refusal } from '../../../kv/model/refusal.ts';
import type { Clock } from '../../../ports.ts';
import { type Identity, NO_USER } from '../../../security/identity.ts';
import { type AdministrationCall, CALL_RIGHTS } from '../../../service/call_rights.ts';
import type { AuthRequest } from '../../../wire/messages/auth_messages.ts';
import { hasAction, refuseEscalation } from './escalation.ts';

export class AuthGate {
  readonly auth: AuthTable;
  readonly #clock: Clock;

  constructor(auth: AuthTable, clock: Clock) {
    this.auth = auth;
    this.#clock = clock;
  }

  /**
   * The user who asks; empty: the cluster itself. REQUIRES: rights are enforced.
   * @throws KvError USER_EMPTY (nobody was named), UNAUTHENTICATED (the name does not hold any more: authenticate again)
   */
  userOf(identity: Identity | undefined): string {
    if (identity === undefined) throw new KvError('USER_EMPTY', 'nobody is named, and rights are enforced');
    allow(this.#refuseIdentity(identity));
    return identity.user;
  }

  #refuseIdentity({ user, generation, expiresAtMs }: Identity): Refusal | undefined {
    if (user === '') return undefined;
    if (generation === NO_USER)
      return {
        code: 'USER_EMPTY',
        message: `the client certificate names ${user}, who is no user, and rights are enforced`,
      };
    if (this.auth.user(user)?.generation !== generation)
      return { code: 'UNAUTHENTICATED', message: 'the user or the password has changed: authenticate again' };
    if (expiresAtMs !== 0 && expiresAtMs <= this.#clock.wallMs())
      return { code: 'UNAUTHENTICATED', message: 'the token has expired: authenticate again' };
    return undefined;
  }

  /** Whether who asks may do everything, as far as this node knows. */
  isRoot(identity: Identity | undefined): boolean {
    if (identity === undefined || this.#refuseIdentity(identity) !== undefined) return false;
    return identity.user === '' || this.auth.rightsOf(identity.user).root;
  }

  /** A read of [key, end), or of the one key. @throws KvError PERMISSION_DENIED, and as userOf */
  checkKeys(identity: Identity | undefined, key: Uint8Array, end: Uint8Array | undefined): void {
    if (!this.auth.enabled) return;
    const user = this.userOf(identity);
    if (user === '') return;
    allow(refuseRead(this.auth.rightsOf(user), { key, end }));
  }

  /** A read from `start` on. @throws as checkKeys */
  checkScan(identity: Identity | undefined, start: Uint8Array, end: Uint8Array | undefined): void {
    this.checkKeys(identity, start, end ?? USER_SPACE_END);
  }

  /** A call that needs an action, or the role root. @throws as checkKeys */
  checkCall(identity: Identity | undefined, call: AdministrationCall): void {
    if (!this.auth.enabled) return;
    const user = this.userOf(identity);
    const action = CALL_RIGHTS[call];
    if (user === '' || hasAction(this.auth.rightsOf(user), action)) return;
    const message = `permission denied: this needs the action ${action}, or the role root`;
    throw new KvError('PERMISSION_DENIED', message);
  }

  /** A change of users or roles. @throws as checkKeys */
  checkChange(identity: Identity | undefined, change: AuthChange | AuthRequest): void {
    this.checkCall(identity, 'auth.change');
    if (!this.auth.enabled) return;
    const user = this.userOf(identity);
    if (user !== '') allow(refuseEscalation(this.auth, user, change));
  }

  /** What a command needs, but for the keys of leases, which only apply looks at. REQUIRES: rights are enforced. @throws as checkKeys, SESSION_EXPIRED */
  checkCommand(user: string, command: PlainCommand): void {
    if (user !== '') allow(refuseCommand(this.auth, user, command, noKeys));
  }
}

const noKeys = (): readonly Uint8Array[] => [];

function allow(refusal: Refusal | undefined): void {
  if (refusal !== undefined) throw new KvError(refusal.code, refusal.message);
}
