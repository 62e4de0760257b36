/** Lease calls that run inside a node's process, so they pause and crash together with the node. */
import { KvError } from '../../foundation/errors.ts';
import type { Identity } from '../../service/identity.ts';
import type { SimProcess } from '../core/sim_process.ts';
import type { LeaseClient } from '../load/direct_calls.ts';
import type { SimNode } from './sim_node.ts';

interface LeaseCallOptions {
  readonly lease: bigint;
  readonly timeoutMs: number;
  /** The caller's credentials, if authentication is enabled. */
  readonly user?: string | undefined;
  readonly password?: string | undefined;
}

/** Returns a lease client that sends each call to the node chosen by `pick`. */
export function createLeaseClient(
  pick: () => SimNode | undefined,
  client: SimProcess,
  login: Pick<LeaseCallOptions, 'user' | 'password'>,
): LeaseClient {
  const onAnyNode = (call: typeof keepAliveAt) => (lease: bigint, timeoutMs: number) => {
    const node = pick();
    if (node === undefined) return Promise.reject(new KvError('UNAVAILABLE', 'no node runs'));
    return call(node, client, { lease, timeoutMs, ...login });
  };
  return { keepAlive: onAnyNode(keepAliveAt), remaining: onAnyNode(remainingAt) };
}

/**
 * Renews a lease. Returns its TTL, or 0 if the lease does not exist.
 * @throws KvError from the node, UNAVAILABLE or TIMEOUT.
 */
function keepAliveAt(node: SimNode, client: SimProcess, options: LeaseCallOptions): Promise<number> {
  const { lease, timeoutMs } = options;
  return callOnNode(node, client, options, async ({ leases }, identity) => {
    const { ttlMs } = await leases.keepAlive(lease, { timeoutMs, identity });
    return ttlMs;
  });
}

/**
 * Returns the remaining TTL, or -1 if the lease does not exist.
 * @throws The same errors as `keepAliveAt`.
 */
function remainingAt(node: SimNode, client: SimProcess, options: LeaseCallOptions): Promise<number> {
  const { lease, timeoutMs } = options;
  return callOnNode(node, client, options, async ({ leases }, identity) => {
    const { remainingMs } = await leases.timeToLive(lease, false, { timeoutMs, identity });
    return remainingMs;
  });
}

type NodeService = NonNullable<SimNode['node']>['service'];

function callOnNode(
  node: SimNode,
  client: SimProcess,
  { timeoutMs, user, password = '' }: LeaseCallOptions,
  request: (service: NodeService, identity: Identity | undefined) => Promise<number>,
): Promise<number> {
  const { node: running, process } = node;
  if (running === undefined || process === undefined || !node.isUp)
    return Promise.reject(new KvError('UNAVAILABLE', `${node.lane} does not run`));
  const { service } = running;
  const call = async (): Promise<number> => {
    const identity =
      user === undefined ? undefined : await authenticateIfEnabled(service.auth, user, password, timeoutMs);
    return request(service, identity);
  };
  return new Promise((resolve, reject) => {
    const timeoutTimer = client.ports.timers.after(timeoutMs, () =>
      reject(new KvError('TIMEOUT', 'no answer from the node', { maybeApplied: true })),
    );
    process.ports.timers.after(1, () => {
      void call()
        .then(resolve, reject)
        .finally(() => timeoutTimer.cancel());
    });
  });
}

async function authenticateIfEnabled(
  auth: NodeService['auth'],
  user: string,
  password: string,
  timeoutMs: number,
): Promise<Identity | undefined> {
  try {
    return (await auth.authenticate(user, password, { timeoutMs })).identity;
  } catch (error) {
    if (error instanceof KvError && error.code === 'AUTH_NOT_ENABLED') return undefined;
    throw error;
  }
}
