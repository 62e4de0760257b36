/**
 * Who a JSON Web Token stands for.
 *
 * Invariants: a token is checked once and counts until it ends; its user is looked up whenever it is shown, so that changes of users and rights hold at once; a token that a node issued
 * ends with the password, one that only names a user stands for that user as the store has them at the moment.
 */
import { KvError } from '../../../errors.ts';
import type { AuthTable } from '../../../kv/auth/auth.ts';
import type { Clock } from '../../../ports.ts';
import type { MaybePromise } from '../../../record.ts';
import { CheckedOnce } from '../../../security/checked_once.ts';
import type { Identity } from '../../../security/identity.ts';
import type { CheckedToken, JwtTokens } from '../../../security/jwt/jwt_port.ts';
import type { AuthGate } from './auth_gate.ts';
import { whenFresh } from './auth_writes.ts';
import type { ClaimedRoles } from './claimed_roles.ts';

/** No user comes to have it. That of a certificate without a user (NO_USER) is refused with other words. */
const NO_GENERATION = Number.MAX_SAFE_INTEGER;

export interface JwtIdentity extends Identity {
  /** A node issued the token, and may issue the next. */
  readonly isOwn: boolean;
}

export interface JwtIdentitiesOptions {
  readonly jwt: JwtTokens;
  readonly gate: AuthGate;
  readonly clock: Clock;
  readonly claimedRoles: ClaimedRoles;
  /** Resolves when this node has applied what the cluster had committed. */
  readonly barrier: () => Promise<void>;
}

export class JwtIdentities {
  readonly #options: JwtIdentitiesOptions;
  readonly #checked: CheckedOnce<JwtIdentity>;

  constructor(options: JwtIdentitiesOptions) {
    this.#options = options;
    this.#checked = new CheckedOnce((token) => this.#check(token));
  }

  /** A promise for a token that is new here. REQUIRES: rights are enforced. @throws KvError UNAUTHENTICATED, UNAVAILABLE, OVERLOADED */
  identify(token: string): MaybePromise<JwtIdentity> {
    const { jwt, gate, clock } = this.#options;
    const found = this.#checked.find(token, jwt.keysVersion, clock.wallMs());
    if (!(found instanceof Promise)) gate.userOf(found);
    return found;
  }

  async #check(token: string): Promise<JwtIdentity> {
    const { jwt, gate, barrier, claimedRoles } = this.#options;
    const claims = await jwt.check(token);
    const identity = identityOf(gate.auth, claims);
    if (claims.roles !== undefined) {
      // What the store lacks here may be on its way.
      await barrier();
      if (await claimedRoles.follow(claims)) await barrier();
    }
    await whenFresh(barrier, () => {
      if (gate.auth.user(claims.user) === undefined)
        throw new KvError('UNAUTHENTICATED', 'the token names a user who does not exist');
      gate.userOf(identity);
    });
    return identity;
  }
}

function identityOf(auth: AuthTable, { user, generation, expiresAtMs }: CheckedToken): JwtIdentity {
  if (generation !== undefined) return { user, generation, expiresAtMs, isOwn: true };
  return {
    user,
    get generation() {
      return auth.user(user)?.generation ?? NO_GENERATION;
    },
    expiresAtMs,
    isOwn: false,
  };
}
