/**
 * Warns if a client or peer port is reachable from other machines without TLS, which exposes passwords and
 * data to eavesdroppers.
 */

import { isLoopback } from '../../../foundation/address.ts';
import type { Logger } from '../../../foundation/observability/logger.ts';
import type { Config } from '../../../foundation/settings/config.ts';
import { clientTlsMode } from './client_tls.ts';

/** The addresses that the node actually listens on. */
export interface ListenAddresses {
  readonly clientListen: string;
  readonly peerListen: string | undefined;
}

export function warnOfInsecurePorts(config: Config, listen: ListenAddresses, logger: Logger): void {
  const { server, peerTls } = config;
  if (server.insecure === 'yes') return;
  const hasPeerTls = (peerTls.mode ?? peerTls.certFile ?? 'off') !== 'off';
  const forClients = clientTlsMode(config.tls).mode === 'off' ? [listen.clientListen, server.etcdListen] : [];
  const forPeers = hasPeerTls ? [] : [listen.peerListen];
  const exposed = [...forClients, ...forPeers].filter(
    (address) => address !== undefined && address !== 'none' && !isLoopback(address),
  );
  if (exposed.length === 0) return;
  logger.warn(
    `other machines can connect without TLS to ${exposed.join(', ')}: name certificates (--cert-file, --peer-cert-file), or say --insecure if the network is trusted`,
  );
}
