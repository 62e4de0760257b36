/** Authenticates a call that has neither token nor password as the user named in the client certificate. */
import { KvError } from '../foundation/errors.ts';
import type { Caller } from './caller.ts';
import { type Identity, UNKNOWN_USER_GENERATION } from './identity.ts';
import type { Service } from './service.ts';

/**
 * Returns undefined if there is no certificate name or authentication is disabled. For a name that matches no
 * user, returns an identity that any call requiring a user rejects with that reason.
 */
export function certificateUser(
  { auth }: Pick<Service, 'auth'>,
  caller: Caller | undefined,
): Identity | undefined {
  const user = caller?.certificateName;
  // The empty user name is reserved for the cluster itself.
  if (user === undefined || user === '') return undefined;
  try {
    return auth.identifyCertificate(user, caller);
  } catch (error) {
    if (!(error instanceof KvError && error.code === 'UNAUTHENTICATED')) throw error;
    return { user, generation: UNKNOWN_USER_GENERATION, expiresAtMs: 0 };
  }
}
