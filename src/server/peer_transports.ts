/** Sets up a server's peer transports (TCP, NATS, custom) and the addresses that it advertises on them. */

import type { PeerConnector } from '../../transports/connector.ts';
import { DuplexConnector } from '../../transports/duplex_connector.ts';
import { NatsConnector } from '../../transports/nats.ts';
import type { PeerTransport } from '../../transports/peer_transport.ts';
import type { ServerAddresses } from '../../transports/server_addresses.ts';
import { TcpConnector } from '../../transports/tcp.ts';
import { KvError } from '../foundation/errors.ts';
import type { Bus } from '../foundation/nats/bus.ts';
import { NatsBus } from '../foundation/nats/nats_bus.ts';
import { BoundedWarnings, type Logger } from '../foundation/observability/logger.ts';
import { sleep } from '../foundation/pacing/sleep.ts';
import type { Ports } from '../foundation/ports.ts';
import { checkPrivateFile } from '../foundation/process/private_file.ts';
import type { Config } from '../foundation/settings/config.ts';
import {
  foreignEndpointIn,
  isLoopback,
  natsAddress,
  natsNameOf,
  schemeOf,
  splitPeerAddress,
} from '../foundation/streams/address.ts';
import { VERSION } from '../foundation/version.ts';
import type { Identity } from '../node/directory/identity.ts';
import type { Machine } from './machine.ts';
import type { NameGuard } from './nats_name/name_guard.ts';
import type { PeerTls } from './security/server_security.ts';

const POLL_MS = 10;
const MAX_POLLS = 200;
const LOCAL_SCHEMES = ['memory', 'unix'];

/**
 * Connects to the configured NATS servers. Returns undefined if there are none.
 * @throws KvError CONFIG_INVALID if other users can read a key
 */
export function openBus({ nats }: Config, ports: Ports, logger: Logger): NatsBus | undefined {
  const servers = nats.servers
    .split(',')
    .map((server) => server.trim())
    .filter((server) => server !== '');
  if (servers.length === 0) return undefined;
  for (const file of [nats.tlsKeyFile, nats.nkeyFile, nats.credentialsFile])
    if (file !== undefined) checkPrivateFile(file);
  // Rate-limit the warnings: anyone who may publish to this node can trigger them.
  const warnings = new BoundedWarnings(logger, ports.clock);
  const report = (message: string, facts: Readonly<Record<string, unknown>>): void =>
    'error' in facts ? warnings.warn(message, facts) : logger.info(message, facts);
  return new NatsBus({ ...nats, servers, name: `kvorum ${VERSION}`, ports, report });
}

/**
 * Waits for the outcome of the first attempt to connect, but not for long: a node also serves without NATS.
 */
export async function awaitFirstAttempt(bus: Bus, ports: Ports): Promise<void> {
  for (let polls = 0; polls < MAX_POLLS && !bus.connected && bus.problem === undefined; polls++)
    await sleep(ports, POLL_MS);
}

export interface NetworkOptions {
  readonly config: Config;
  readonly addresses: ServerAddresses;
  readonly bus: Bus | undefined;
  /** Defined if `bus` is. */
  readonly nameGuard: NameGuard | undefined;
  /** Undefined if peers connect without TLS. */
  readonly peerTls: PeerTls | undefined;
  readonly custom: PeerTransport | undefined;
  readonly machine: Machine;
  /** The machine's ports, with timers that log a callback's error. */
  readonly ports: Ports;
  readonly logger: Logger;
}

/** @param natsName This node's name in NATS subjects. */
export function peerConnectors(
  { config, addresses, bus, peerTls, custom, machine, ports, logger }: NetworkOptions,
  natsName: string,
): PeerConnector[] {
  const connectors: PeerConnector[] = [];
  const { peerListen } = addresses;
  if (peerListen !== undefined)
    connectors.push(new TcpConnector({ listen: peerListen, sockets: peerTls?.sockets() }));
  const { cluster } = config.nats;
  if (bus !== undefined) connectors.push(new NatsConnector({ bus, cluster, name: natsName, ports }));
  if (custom !== undefined) {
    const warnings = new BoundedWarnings(logger, ports.clock);
    const report = (problem: string): void => warnings.warn('the transport failed', { problem });
    // Its timers deliver frames to Raft, whose errors must not be swallowed.
    connectors.push(new DuplexConnector(custom, machine.ports, report));
  }
  return connectors;
}

/**
 * Refuses an address that names a custom transport which this node lacks, and on a node with a custom
 * transport, one that none of its transports serves.
 * @throws KvError CONFIG_INVALID
 */
export function checkSchemes(
  { addresses, bus, custom }: NetworkOptions,
  owner: string,
  address: string,
): void {
  const own = custom && schemeOf(custom.address);
  const schemes = [own, addresses.peerListen && 'tcp', bus && 'nats'].filter((one) => one !== undefined);
  const isServed =
    own === undefined || splitPeerAddress(address).some((one) => schemes.includes(schemeOf(one)));
  const foreign = isServed ? foreignEndpointIn(address, own) : address;
  if (foreign === undefined) return;
  throw new KvError(
    'CONFIG_INVALID',
    `${owner} is ${JSON.stringify(foreign)}, but this node has no ${schemeOf(foreign)} transport, only ${schemes.join(' and ')}: correct the address, or pass its transport to startServer`,
  );
}

/** Returns this node's configured peer addresses, comma-separated, in order of preference. */
export function ownPeerAddresses(
  { addresses, custom }: NetworkOptions,
  natsName: string | undefined,
): string {
  const endpoints = [custom?.address, addresses.peerListen, natsName && natsAddress(natsName)];
  return addresses.peerAdvertise ?? endpoints.filter((one) => one !== undefined).join(',');
}

/** Whether only this machine can reach a peer address. A NATS name is as local as the NATS servers. */
export function isLocalPeerAddress(peerAddress: string, { nats }: Config): boolean {
  const places = splitPeerAddress(peerAddress).flatMap((one) =>
    natsNameOf(one) === undefined ? one : nats.servers.split(','),
  );
  return places.every((place) => {
    const host = URL.parse(`tcp://${place.trim().replace(/^.*?:\/\//, '')}`)?.hostname;
    return LOCAL_SCHEMES.includes(schemeOf(place)) || host === '' || isLoopback(`${host}:0`);
  });
}

/** Extracts the NATS node name from a peer address, if it has one. */
export function natsNameIn(peerAddress: string | undefined): string | undefined {
  return splitPeerAddress(peerAddress ?? '')
    .map(natsNameOf)
    .find((name) => name !== undefined);
}

/** Returns this node's NATS name: the configured one, else the one it joined with, else `node-ID`. */
export function natsNameOfNode({ nats, server }: Config, { nodeId, configuration }: Identity): string {
  const own = configuration.members.find(({ id }) => id === nodeId);
  return nats.node ?? natsNameIn(server.peerAdvertise) ?? natsNameIn(own?.peerAddress) ?? `node-${nodeId}`;
}
