/**
 * What the verifiers of both kinds of JWT share: the accepted keys, and the errors for rejected tokens. The
 * messages never reveal a token's contents.
 */

import { createHash, type KeyObject } from 'node:crypto';
import { errors } from 'jose';
import { KvError } from '../../foundation/errors.ts';
import { isBytes } from '../../foundation/is_object.ts';

/** The tolerated clock skew between the issuing and the verifying machine. */
export const CLOCK_TOLERANCE_SECONDS = 5;

/** Rethrows a `KvError` unchanged. Converts errors from jose and the crypto layer to UNAUTHENTICATED. */
export function throwTokenError(error: unknown): never {
  if (error instanceof KvError) throw error;
  throw invalidTokenError(error instanceof errors.JOSEError ? reasonOf(error) : 'unusable verification key');
}

export const invalidTokenError = (why: string): KvError =>
  new KvError('UNAUTHENTICATED', `invalid token: ${why}`);

function reasonOf(error: errors.JOSEError): string {
  if (error instanceof errors.JWTExpired) return 'it has expired';
  if (error instanceof errors.JWTClaimValidationFailed) {
    const { claim, reason } = error;
    if (claim === 'nbf') return 'it is not valid yet';
    return reason === 'missing' ? `missing "${claim}" claim` : `unexpected value in "${claim}" claim`;
  }
  if (error instanceof errors.JOSEAlgNotAllowed) return 'its signing algorithm is not allowed';
  if (error instanceof errors.JWKSNoMatchingKey) return 'it is signed with an unknown key';
  if (error instanceof errors.JWSSignatureVerificationFailed) return 'signature verification failed';
  return 'it is malformed';
}

export const isWrongSignature = (error: unknown): boolean =>
  error instanceof errors.JWSSignatureVerificationFailed;
export const isUnknownKey = (error: unknown): boolean => error instanceof errors.JWKSNoMatchingKey;

/** A public key, or an HMAC secret. */
export type Key = KeyObject | Uint8Array;

/**
 * The keys that verify tokens now. Connections and watches keep the identity of a token that was verified
 * long ago, and ask here whether its key is still among them.
 */
export class AcceptedKeys {
  #fingerprints: ReadonlySet<string> = new Set();

  replace(keys: readonly Key[]): void {
    this.#fingerprints = new Set(keys.map(fingerprintOf));
  }

  /** Returns a cheap check of whether `key` is no longer accepted. */
  withdrawalCheck(key: Key): () => boolean {
    const fingerprint = fingerprintOf(key);
    return () => !this.#fingerprints.has(fingerprint);
  }
}

function fingerprintOf(key: Key): string {
  // A JWK has one form for a key. DER has two for a point on a curve.
  const bytes = isBytes(key) ? key : JSON.stringify(key.export({ format: 'jwk' }));
  return createHash('sha256').update(bytes).digest('base64');
}
