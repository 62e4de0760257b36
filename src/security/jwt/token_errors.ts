/** Errors for rejected tokens. The messages never reveal the token's contents. */
import { errors } from 'jose';
import { KvError } from '../../foundation/errors.ts';

/** The tolerated clock skew between the issuing and the verifying machine. */
export const CLOCK_TOLERANCE_SECONDS = 5;

/** Rethrows a `KvError` unchanged. Converts errors from jose and the crypto layer to UNAUTHENTICATED. */
export function throwTokenError(error: unknown): never {
  if (error instanceof KvError) throw error;
  throw invalidTokenError(error instanceof errors.JOSEError ? reasonOf(error) : 'its key cannot be used');
}

export const invalidTokenError = (why: string): KvError =>
  new KvError('UNAUTHENTICATED', `the token is not valid here: ${why}`);

function reasonOf(error: errors.JOSEError): string {
  if (error instanceof errors.JWTExpired) return 'it has expired';
  if (error instanceof errors.JWTClaimValidationFailed) {
    const { claim, reason } = error;
    if (claim === 'nbf') return 'it is not valid yet';
    return reason === 'missing' ? `it has no claim ${claim}` : `its claim ${claim} is another`;
  }
  if (error instanceof errors.JOSEAlgNotAllowed) return 'it is signed with a method that is not allowed';
  if (error instanceof errors.JWKSNoMatchingKey) return 'it is signed with an unknown key';
  if (error instanceof errors.JWSSignatureVerificationFailed) return 'its signature is wrong';
  return 'it is malformed';
}

export const isWrongSignature = (error: unknown): boolean =>
  error instanceof errors.JWSSignatureVerificationFailed;
export const isUnknownKey = (error: unknown): boolean => error instanceof errors.JWKSNoMatchingKey;
