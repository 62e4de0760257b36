/**
 * The authenticated identity of a caller. A listener determines it and passes it to the service with every
 * call.
 */

/** The authenticated user of a `ServiceCall`. */
export interface Identity {
  /** The user name. Empty for the cluster itself or an in-process caller, never for a remote client. */
  readonly user: string;
  /** The user's generation at authentication. Changing the password or deleting the user invalidates it. */
  readonly generation: number;
  /** The expiry time on the node's wall clock, or 0 for never. */
  readonly expiresAtMs: number;
  /** For a JWT: whether its signing key is no longer accepted. */
  readonly isKeyWithdrawn?: (() => boolean) | undefined;
}

/** The generation used when a certificate's name matches no user. No real user has this generation. */
export const UNKNOWN_USER_GENERATION = 0;

/** The identity of peer nodes and in-process callers. It has unrestricted access. */
export const INTERNAL_IDENTITY: Identity = Object.freeze({ user: '', generation: 0, expiresAtMs: 0 });
