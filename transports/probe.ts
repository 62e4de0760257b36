/**
 * Checks that a member is reachable at its advertised address by performing only a handshake. A node probes
 * before it joins, because it would wait for the log forever if it could not connect to the leader.
 */

import { KvError } from '../src/foundation/errors.ts';
import type { Ports } from '../src/foundation/ports.ts';
import type { NodeId } from '../src/raft/types.ts';
import type { PeerConnector } from './connector.ts';
import { OutgoingPeer } from './outgoing_peer.ts';
import { FIRST_PROBE_ID } from './peer_handshake.ts';
import { resolveStreamOptions } from './stream_transport.ts';

export interface ProbeOptions {
  readonly clusterId: string;
  readonly id: NodeId;
  readonly address: string;
  readonly ports: Ports;
  readonly timeoutMs: number;
  readonly connectors: readonly PeerConnector[];
}

/**
 * The local and remote hosts of a connection. They are equal if the member runs on this machine, and
 * undefined if a broker relays the connection.
 */
export interface ProbedRoute {
  readonly localHost: string | undefined;
  readonly remoteHost: string | undefined;
}

/**
 * @throws KvError UNAVAILABLE if the address does not respond, or CLUSTER_MISMATCH or MEMBER_NOT_FOUND if a
 * different node responds.
 */
export function probePeer({
  clusterId,
  id,
  address,
  ports,
  timeoutMs,
  connectors,
}: ProbeOptions): Promise<ProbedRoute> {
  const settings = resolveStreamOptions({
    // Use a random ID, because concurrent probes with the same ID would close each other's connections.
    id: FIRST_PROBE_ID + Math.floor(ports.random.next() * FIRST_PROBE_ID),
    clusterId,
    connectors,
    ports,
    handshakeTimeoutMs: timeoutMs,
  });
  return new Promise((resolve, reject) => {
    let route: ProbedRoute | undefined;
    const dial: typeof settings.dial = (target, ready) => {
      const socket = settings.dial(target, () => {
        const { localAddress: localHost } = socket;
        route = { localHost, remoteHost: localHost === undefined ? undefined : socket.remoteAddress };
        ready();
      });
      return socket;
    };
    const peer = new OutgoingPeer(
      id,
      address,
      { ...settings, dial },
      {
        opened: () => undefined,
        disconnected: () => undefined,
        unreachable: () => undefined,
        connected: () => {
          peer.close('probe finished');
          if (route !== undefined) resolve(route);
          else reject(new KvError('INTERNAL', 'probe connection has no socket addresses'));
        },
        failed: (error, retryMs) => {
          // The peer has another endpoint, which is tried immediately.
          if (retryMs === 0) return;
          peer.close('probe finished');
          reject(error);
        },
      },
    );
    peer.connect();
  });
}
