/**
 * Joins a running cluster: checks connectivity with the members, then asks the cluster to add this node.
 *
 * Connections go both ways. The leader sends the log to the new node's advertised address, and the new node
 * responds to the leader's. If either address is unusable from the other machine, the join fails with an
 * error that names it.
 */

import type { PeerConnector } from '../../transports/connector.ts';
import { type ProbedRoute, probePeer } from '../../transports/probe.ts';
import { type AdminClient, connectAdmin } from '../client/cluster/admin.ts';
import { resolveTransport } from '../client/connect.ts';
import type { ConnectOptions } from '../client/connect_with.ts';
import { KvError, messageOf } from '../foundation/errors.ts';
import type { Logger } from '../foundation/observability/logger.ts';
import { sleep } from '../foundation/pacing/sleep.ts';
import type { Ports } from '../foundation/ports.ts';
import { formatAddress, isLoopback, resolveWildcard } from '../foundation/streams/address.ts';
import { spelled } from '../foundation/wording/spelling.ts';
import type {
  MemberAddRequest,
  MemberAddResponse,
  MemberInfo,
  MembersResponse,
} from '../wire/messages/messages.ts';

const PROBE_TIMEOUT_MS = 2_000;
/** How long to keep trying to reach the leader, which may have just changed or be restarting. */
const LEADER_TIMEOUT_MS = 6_000;
const RETRY_MS = 500;

export interface JoinOptions {
  /** The client addresses (HOST:PORT) of some members. */
  readonly endpoints: readonly string[];
  /** TLS options, and credentials for a cluster with authentication enabled. */
  readonly joinAs: Pick<ConnectOptions, 'tls' | 'user' | 'password'> | undefined;
  /** The new node's addresses. A wildcard host is replaced by the host that the members see. */
  readonly own: MemberAddRequest;
  /** The transports over which this node connects to peers. */
  readonly connectors: readonly PeerConnector[];
  readonly ports: Ports;
  readonly logger: Logger;
}

/**
 * @throws KvError UNAVAILABLE when the cluster, or its leader, cannot be reached; CONFIG_INVALID when the
 * members could not reach this node
 */
export async function joinCluster(options: JoinOptions): Promise<MemberAddResponse> {
  const { endpoints, joinAs, ports } = options;
  const { tls, ...who } = joinAs ?? {};
  const admin = connectAdmin({ ...(await resolveTransport({ endpoints, tls })), ports, ...who });
  try {
    const routes = await routesToMembers(admin, options);
    return await admin.memberAdd(advertisedAddresses(routes, options));
  } finally {
    await admin.close();
  }
}

/**
 * Probes the members and returns the routes to those that respond. Retries until the leader is among them.
 */
async function routesToMembers(admin: AdminClient, options: JoinOptions): Promise<ProbedRoute[]> {
  const { own, ports } = options;
  const { clock, timers } = ports;
  const deadlineMs = clock.monotonicMs() + LEADER_TIMEOUT_MS;
  for (;;) {
    const cluster = await admin.members();
    // Skip this node, which may have been added as a member before it started.
    const members = cluster.members.filter(({ peerAddress }) => peerAddress !== own.peerAddress);
    const probes = await Promise.allSettled(members.map((member) => probe(cluster, member, options)));
    const leader = members.findIndex((member) => member.leader);
    const leaderProbe = probes[leader];
    if (leaderProbe?.status === 'fulfilled')
      return probes.flatMap((one) => (one.status === 'fulfilled' ? [one.value] : []));
    if (clock.monotonicMs() >= deadlineMs) throw leaderUnreachableError(members[leader], leaderProbe?.reason);
    await sleep({ timers }, RETRY_MS);
  }
}

function probe(
  { clusterId }: MembersResponse,
  member: MemberInfo,
  { ports, connectors }: JoinOptions,
): Promise<ProbedRoute> {
  const { id, peerAddress: address } = member;
  return probePeer({ clusterId, id, address, ports, connectors, timeoutMs: PROBE_TIMEOUT_MS });
}

const peerAdvertise = (): string => spelled('server.peerAdvertise', '--peer-advertise HOST:PORT');

function leaderUnreachableError(leader: MemberInfo | undefined, cause: unknown): KvError {
  if (leader === undefined) return new KvError('UNAVAILABLE', 'the cluster to join has no leader');
  const { id, peerAddress } = leader;
  const why = messageOf(cause);
  return new KvError(
    'UNAVAILABLE',
    `cannot reach the leader, node ${id}, at its advertised peer address ${peerAddress} (${why}). If it ` +
      `has another address, start it with ${peerAdvertise()}, or run \`kvorum member update ${id} --peer-advertise HOST:PORT\``,
    { cause },
  );
}

/**
 * Resolves the new node's addresses to ones that the members can reach.
 * @throws KvError CONFIG_INVALID
 */
export function advertisedAddresses(
  routes: readonly ProbedRoute[],
  { own, logger }: Pick<JoinOptions, 'own' | 'logger'>,
): MemberAddRequest {
  const remoteRoute = routes.find(
    ({ localHost, remoteHost }) =>
      remoteHost !== undefined && localHost !== remoteHost && !isLoopback(formatAddress(remoteHost, 0)),
  );
  const { localHost } = remoteRoute ?? routes[0]!;
  const peerAddress = resolveWildcard(own.peerAddress, localHost);
  const clientAddress = resolveWildcard(own.clientAddress, localHost);
  if (remoteRoute !== undefined && isLoopback(peerAddress)) {
    throw new KvError(
      'CONFIG_INVALID',
      `the cluster has members on other machines, which cannot connect to ${peerAddress}: start this node with ${spelled('server.peerListen', '--peer-listen HOST:PORT')}, an address of this machine (they see it as ${localHost}), or with ${peerAdvertise()}`,
    );
  }
  if (remoteRoute !== undefined && isLoopback(clientAddress))
    logger.warn(
      `the advertised client address ${clientAddress} is reachable only from this machine: set another with ${spelled('server.clientListen or server.clientAdvertise', '--listen or --advertise')}`,
    );
  return { peerAddress, clientAddress };
}
