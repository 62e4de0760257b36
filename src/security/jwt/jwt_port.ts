/**
 * The node's interface to JSON Web Tokens. It lets the node run without the implementation (jwt_tokens.ts)
 * when JWTs are not configured.
 */

/** The claims of a token whose signature, validity period, issuer and audience have been verified. */
export interface CheckedToken {
  readonly user: string;
  /**
   * The user's generation when a node issued the token, so that a password change revokes it. Undefined if
   * the token carries no generation.
   */
  readonly generation: number | undefined;
  readonly expiresAtMs: number;
  /** Whether the signing key has been withdrawn since. */
  readonly isKeyWithdrawn: () => boolean;
  /** 0 if the token has no issue time. */
  readonly issuedAtMs: number;
  /** The roles asserted by the issuer. Undefined if only the store's own roles apply. */
  readonly roles: readonly string[] | undefined;
}

export interface IssuedToken extends Pick<CheckedToken, 'expiresAtMs' | 'isKeyWithdrawn'> {
  readonly token: string;
}

export interface JwtTokens {
  /** The kind of token that this node issues after a password login. */
  readonly issues: 'jwt' | 'simple' | 'nothing';
  /**
   * REQUIRES: `issues` is 'jwt'.
   * @param revision The revision of users and roles, which etcd tokens carry as a claim.
   */
  issue(user: string, generation: number, revision: number): Promise<IssuedToken>;
  /**
   * @param acceptsExpired Checks an expired token as of the moment of its expiry.
   * @throws KvError UNAUTHENTICATED, or UNAVAILABLE if the issuer's keys cannot be fetched
   */
  check(token: string, acceptsExpired?: boolean): Promise<CheckedToken>;
  /** Increases whenever the keys change, which invalidates cached verification results. */
  readonly keysVersion: number;
  /** Called after the keys have changed. */
  onKeysChanged?: (() => void) | undefined;
  close(): void;
}

/** Recognizes a JWT by its three dot-separated parts. Simple tokens (tokens.ts) contain no dots. */
export const isJwt = (token: string): boolean => {
  const first = token.indexOf('.');
  return first > 0 && token.indexOf('.', first + 1) > first;
};
