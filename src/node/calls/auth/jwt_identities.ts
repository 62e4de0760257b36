/**
 * Resolves JSON Web Tokens to identities.
 *
 * Invariants:
 * - A token is verified once and cached until it expires or the keys change.
 * - Its user is looked up on every use, so user and permission changes apply immediately.
 * - A password change invalidates tokens that a node issued. A token with only a user name maps to the
 *   current user of that name.
 */
import { KvError } from '../../../foundation/errors.ts';
import type { Clock } from '../../../foundation/ports.ts';
import type { MaybePromise } from '../../../foundation/record.ts';
import type { AuthTable } from '../../../kv/auth/auth.ts';
import type { CheckedToken, JwtTokens } from '../../../security/jwt/jwt_port.ts';
import { VerifiedTokenCache } from '../../../security/verified_token_cache.ts';
import type { Identity } from '../../../service/identity.ts';
import type { AuthGate } from './auth_gate.ts';
import { checkWithBarrierRetry } from './auth_writes.ts';
import type { ClaimedRoles } from './claimed_roles.ts';

/**
 * A generation that matches no user. Differs from `UNKNOWN_USER_GENERATION`, which produces a
 * certificate-specific error.
 */
const NO_GENERATION = Number.MAX_SAFE_INTEGER;

export interface JwtIdentity extends Identity {
  /** True if a node issued the token, so that a node can renew it. */
  readonly isOwn: boolean;
}

export interface JwtIdentitiesOptions {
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

  constructor(options: JwtIdentitiesOptions) {
    this.#options = options;
    this.#checked = new VerifiedTokenCache((token) => this.#check(token));
  }

  /**
   * Returns the token's identity, as a promise if the token is not cached.
   * REQUIRES: auth is enabled.
   * @throws KvError UNAUTHENTICATED, UNAVAILABLE, OVERLOADED
   */
  identify(token: string): MaybePromise<JwtIdentity> {
    const { jwt, gate, clock } = this.#options;
    const found = this.#checked.getOrVerify(token, jwt.keysVersion, clock.wallMs());
    if (!(found instanceof Promise)) gate.userOf(found);
    return found;
  }

  async #check(token: string): Promise<JwtIdentity> {
    const { jwt, gate, barrier, claimedRoles } = this.#options;
    const claims = await jwt.check(token);
    const identity = identityOf(gate.auth, claims);
    if (claims.roles !== undefined) {
      // The user or roles may be committed but not yet applied on this node.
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
