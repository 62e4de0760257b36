/**
 * How a call of administration goes on once it is allowed: to the log, or to the leader.
 *
 * Users with the role root are named there and checked once more. Who is allowed by an action is checked here, by a state as new as the cluster's, and the call goes on as the cluster's own:
 * nodes of releases without actions refuse administration to whoever is not root when they apply it, and every node has to apply a command alike.
 *
 * Consequence: an action that is withdrawn while such a call is on its way does not stop it.
 */
import { type Identity, THE_CLUSTER } from '../../../security/identity.ts';
import type { AuthGate } from './auth_gate.ts';

/**
 * Who a call of administration goes on as.
 * @param barrier resolves when this node has applied what the cluster had committed
 * @throws what `check` throws by that state
 */
export async function administratorOf(
  gate: AuthGate,
  barrier: () => Promise<void>,
  identity: Identity | undefined,
  check: () => void,
): Promise<Identity | undefined> {
  if (!gate.auth.enabled || gate.isRoot(identity)) return identity;
  await barrier();
  // Without a name, should rights be enforced again before it is applied: then it is refused.
  if (!gate.auth.enabled) return identity;
  check();
  return gate.isRoot(identity) ? identity : THE_CLUSTER;
}
