/**
 * Chooses the identity under which an authorized admin call is proposed or forwarded to the leader.
 *
 * Root users keep their identity and are checked again there. A user authorized by an admin action is checked
 * here, after a read barrier, and the call proceeds under the cluster's identity. Otherwise older releases
 * without actions would reject the command during apply, and nodes would diverge.
 *
 * As a result, revoking an action does not stop a call that is already in flight.
 */
import { type Identity, INTERNAL_IDENTITY } from '../../../service/identity.ts';
import type { AuthGate } from './auth_gate.ts';

/**
 * Returns the identity under which an admin call proceeds.
 * @param barrier resolves when this node has applied everything that the cluster had committed
 * @throws any error that `check` throws after the barrier
 */
export async function resolveAdminIdentity(
  gate: AuthGate,
  barrier: () => Promise<void>,
  identity: Identity | undefined,
  check: () => void,
): Promise<Identity | undefined> {
  if (!gate.auth.enabled || gate.isRoot(identity)) return identity;
  await barrier();
  // Do not elevate the caller: if auth is re-enabled before apply, the command must be rejected.
  if (!gate.auth.enabled) return identity;
  check();
  return gate.isRoot(identity) ? identity : INTERNAL_IDENTITY;
}
