/** On which ways a server reaches other nodes, and at which places it is found on them. */

import { NatsWay } from '../../transports/nats.ts';
import type { ServerAddresses } from '../../transports/server_addresses.ts';
import { TcpWay } from '../../transports/tcp.ts';
import type { PeerWay } from '../../transports/way.ts';
import type { Config } from '../config.ts';
import { messageOf } from '../errors.ts';
import { natsAddress, natsNameOf, peerPlaces } from '../foundation/address.ts';
import { checkPrivateFile } from '../foundation/private_file.ts';
import { VERSION } from '../foundation/version.ts';
import type { Bus } from '../nats/bus.ts';
import { NatsBus } from '../nats/nats_bus.ts';
import type { Identity } from '../node/directory/identity.ts';
import { BoundedWarnings } from '../observability/bounded_warnings.ts';
import type { Logger } from '../observability/logger.ts';
import type { Ports } from '../ports.ts';
import type { PeerTls } from './security/peer_tls.ts';

/** The connection to the NATS servers of the settings; undefined: they name none. */
export function openBus({ nats }: Config, ports: Ports, logger: Logger): NatsBus | undefined {
  const servers = nats.servers
    .split(',')
    .map((server) => server.trim())
    .filter((server) => server !== '');
  if (servers.length === 0) return undefined;
  for (const file of [nats.tlsKeyFile, nats.nkeyFile, nats.credentialsFile]) warnIfShared(file, logger);
  // Whoever may publish to this node can make as many of them as they like.
  const warnings = new BoundedWarnings(logger, ports.clock);
  const report = (message: string, facts: Readonly<Record<string, unknown>>): void =>
    'error' in facts ? warnings.warn(message, facts) : logger.info(message, facts);
  return new NatsBus({ ...nats, servers, name: `kvorum ${VERSION}`, ports, report });
}

/** Releases before 0.3 took such files, so this one does, too. */
function warnIfShared(file: string | undefined, logger: Logger): void {
  try {
    if (file !== undefined) checkPrivateFile(file);
  } catch (error) {
    logger.warn(messageOf(error));
  }
}

export interface WaysOptions {
  readonly config: Config;
  readonly addresses: ServerAddresses;
  readonly bus: Bus | undefined;
  /** undefined: nodes connect without TLS. */
  readonly peerTls: PeerTls | undefined;
  readonly ports: Ports;
}

/** @param natsName this node's name in subjects */
export function peerWays(
  { config, addresses, bus, peerTls, ports }: WaysOptions,
  natsName: string,
): PeerWay[] {
  const ways: PeerWay[] = [];
  const { peerListen } = addresses;
  if (peerListen !== undefined) ways.push(new TcpWay({ listen: peerListen, sockets: peerTls?.sockets() }));
  const { cluster } = config.nats;
  if (bus !== undefined) ways.push(new NatsWay({ bus, cluster, name: natsName, ports }));
  return ways;
}

/** Where the settings have this node found by others, best first. */
export function ownPlaces(
  { peerAdvertise, peerListen }: ServerAddresses,
  natsName: string | undefined,
): string {
  if (peerAdvertise !== undefined) return peerAdvertise;
  const places = peerListen === undefined ? [] : [peerListen];
  return [...places, ...(natsName === undefined ? [] : [natsAddress(natsName)])].join(',');
}

/** The name in subjects that an address gives. */
export function natsNameIn(peerAddress: string | undefined): string | undefined {
  return peerPlaces(peerAddress ?? '')
    .map(natsNameOf)
    .find((name) => name !== undefined);
}

/** As the settings say; else the one under which the node came to its cluster; else by its id. */
export function natsNameOfNode({ nats, server }: Config, { nodeId, configuration }: Identity): string {
  const own = configuration.members.find(({ id }) => id === nodeId);
  return nats.node ?? natsNameIn(server.peerAdvertise) ?? natsNameIn(own?.peerAddress) ?? `node-${nodeId}`;
}
