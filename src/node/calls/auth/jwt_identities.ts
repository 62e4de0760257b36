/**
 * Resolves JSON Web Tokens to identities, and creates the users that an external issuer's tokens name.
 *
 * A token comes from a node of this cluster or from an external identity provider. For example, a provider's
 * token may name the user `alice` with the role `reader`. On its first use, the node verifies the signature,
 * creates `alice` without a password, grants her that role, and caches the identity.
 *
 * Invariants:
 * - A token is verified once and cached until it expires or the keys change.
 * - Its user is looked up on every use, so user and permission changes apply immediately.
 * - A password change invalidates tokens that a node issued. An external issuer's token is not tied to a
 *   password, and stands for whichever user currently has its user name.
 * - An expired token creates no user and changes no role.
 */

import { KvError } from '../../../foundation/errors.ts';
import { LinkedMap } from '../../../foundation/maps/linked_map.ts';
import type { Clock } from '../../../foundation/ports.ts';
import type { MaybePromise } from '../../../foundation/record.ts';
import type { AuthTable } from '../../../kv/auth/auth.ts';
import { type AuthChange, ROOT, type UserState } from '../../../kv/model/auth_types.ts';
import type { CheckedToken, JwtTokens } from '../../../security/jwt/jwt_port.ts';
import { VerifiedTokenCache } from '../../../security/verified_token_cache.ts';
import type { Identity } from '../../../service/identity.ts';
import { type AuthGate, checkWithBarrierRetry } from './auth_gate.ts';

/**
 * A token is valid only while its generation number equals its user's, which changes with the password. No
 * user has this generation, so giving it to a deleted user's token gets the token rejected.
 * `UNKNOWN_USER_GENERATION` would do that too, but with a misleading error about a client certificate.
 */
const NO_GENERATION = Number.MAX_SAFE_INTEGER;

interface JwtIdentity extends Identity {
  /** True if a node of this cluster issued the token, and may renew it. False for an external issuer's. */
  readonly isOwn: boolean;
}

interface JwtIdentitiesOptions {
  readonly jwt: JwtTokens;
  readonly gate: AuthGate;
  readonly clock: Clock;
  readonly claimedRoles: ClaimedRoles;
  /** Read barrier: resolves when this node has applied everything that the cluster had committed. */
  readonly barrier: () => Promise<void>;
}

export class JwtIdentities {
  readonly #options: JwtIdentitiesOptions;
  readonly #checked: VerifiedTokenCache<JwtIdentity>;
  readonly #checkedAnyAge: VerifiedTokenCache<JwtIdentity>;

  constructor(options: JwtIdentitiesOptions) {
    this.#options = options;
    this.#checked = new VerifiedTokenCache((token) => this.#check(token, false));
    this.#checkedAnyAge = new VerifiedTokenCache((token) => this.#check(token, true));
  }

  /**
   * Returns the token's identity, as a promise if the token is not cached.
   * REQUIRES: auth is enabled.
   * @param acceptsExpired If true, an expired token is accepted, and the returned identity never expires.
   * @throws KvError UNAUTHENTICATED, UNAVAILABLE, OVERLOADED
   */
  identify(token: string, acceptsExpired = false): MaybePromise<JwtIdentity> {
    const { jwt, gate, clock } = this.#options;
    const cache = acceptsExpired ? this.#checkedAnyAge : this.#checked;
    const found = cache.getOrVerify(token, jwt.keysVersion, clock.wallMs());
    if (!(found instanceof Promise)) gate.userOf(found);
    return found;
  }

  async #check(token: string, acceptsExpired: boolean): Promise<JwtIdentity> {
    const { jwt, gate, clock, barrier, claimedRoles } = this.#options;
    const claims = await jwt.check(token, acceptsExpired);
    const expiresAtMs = acceptsExpired ? Number.POSITIVE_INFINITY : claims.expiresAtMs;
    const identity = identityOf(gate.auth, { ...claims, expiresAtMs });
    if (claims.roles !== undefined && claims.expiresAtMs > clock.wallMs()) {
      // Before comparing the token's roles with the stored ones, pass a read barrier. Changes to the user or
      // the roles may be committed but not yet applied on this node.
      await barrier();
      if (await claimedRoles.syncRoles(claims)) await barrier();
    }
    await checkWithBarrierRetry(barrier, () => {
      if (gate.auth.user(claims.user) === undefined)
        throw new KvError('UNAUTHENTICATED', 'the token names a user who does not exist');
      gate.userOf(identity);
    });
    return identity;
  }
}

function identityOf(auth: AuthTable, token: CheckedToken): JwtIdentity {
  const { user, generation, expiresAtMs, isKeyWithdrawn } = token;
  if (generation !== undefined) return { user, generation, expiresAtMs, isKeyWithdrawn, isOwn: true };
  return {
    user,
    get generation() {
      return auth.user(user)?.generation ?? NO_GENERATION;
    },
    expiresAtMs,
    isKeyWithdrawn,
    isOwn: false,
  };
}

const MAX_TRACKED_USERS = 10_000;
/**
 * The errors that `syncRoles` ignores when it creates a token's user or changes that user's roles. They occur
 * when another node handles the same token at the same time, and makes the same changes first.
 */
const CONCURRENT_CHANGE_CODES: ReadonlySet<string> = new Set([
  'USER_EXISTS',
  'USER_NOT_FOUND',
  'ROLE_NOT_FOUND',
  'ROLE_NOT_GRANTED',
]);

/**
 * Keeps the stored users in line with the tokens of an external issuer. It creates a token's user on first
 * use, and grants and revokes roles until the user has those that the token lists.
 *
 * Invariants:
 * - Only the necessary changes are made, and all go through the log.
 * - The root user and users with a password are never changed.
 * - The root role and unknown roles are never granted.
 * - A token changes nothing if this node has already seen a newer token for the same user.
 */
export class ClaimedRoles {
  readonly #auth: AuthTable;
  readonly #change: (change: AuthChange) => Promise<void>;
  /** Issue time of the newest token seen for each user. */
  readonly #latestIssuedAtMs = new LinkedMap<string, number>(MAX_TRACKED_USERS);

  /** @param change proposes a change to users or roles, under the unrestricted internal identity */
  constructor(auth: AuthTable, change: (change: AuthChange) => Promise<void>) {
    this.#auth = auth;
    this.#change = change;
  }

  /**
   * Syncs a user's roles with a token's claims. Returns true if any change was needed.
   * @throws KvError
   */
  async syncRoles({ user: name, roles, issuedAtMs }: CheckedToken): Promise<boolean> {
    if (roles === undefined || name === ROOT || issuedAtMs < (this.#latestIssuedAtMs.get(name) ?? 0))
      return false;
    this.#latestIssuedAtMs.setNewest(name, issuedAtMs);
    const wanted = [...new Set(roles)].filter((role) => role !== ROOT && this.#auth.role(role) !== undefined);
    const changes = changesFor(name, this.#auth.user(name), wanted);
    for (const change of changes) {
      try {
        await this.#change(change);
      } catch (error) {
        if (!(error instanceof KvError && CONCURRENT_CHANGE_CODES.has(error.code))) throw error;
      }
    }
    return changes.length > 0;
  }
}

/**
 * Returns the changes that leave the user with exactly the `wanted` roles. A missing user is created, unless
 * `wanted` is empty. A user who has a password is never changed.
 */
function changesFor(name: string, user: UserState | undefined, wanted: readonly string[]): AuthChange[] {
  if (user?.passwordHash !== undefined) return [];
  const { roles = [] } = user ?? {};
  const changes: AuthChange[] = [];
  if (user === undefined && wanted.length > 0)
    changes.push({ type: 'userAdd', user: name, passwordHash: undefined });
  for (const role of roles)
    if (!wanted.includes(role)) changes.push({ type: 'userRevokeRole', user: name, role });
  for (const role of wanted)
    if (!roles.includes(role)) changes.push({ type: 'userGrantRole', user: name, role });
  return changes;
}
