/** Resolves a server's listen and advertised addresses from its configuration, and looks up host names. */
import { lookup } from 'node:dns/promises';
import { networkInterfaces } from 'node:os';
import type { ListenerConfig } from '../src/foundation/settings/config.ts';
import type { ChoosePort } from '../src/foundation/streams/held_ports.ts';

export interface ServerAddresses {
  readonly clientListen: string;
  /** Undefined if peers connect only through NATS. */
  readonly peerListen: string | undefined;
  /** The advertised addresses, if configured. */
  readonly clientAdvertise: string | undefined;
  readonly peerAdvertise: string | undefined;
  /** The client address to display: the advertised one if set, otherwise the listen address. */
  readonly client: string;
}

/** Replaces port 0, because members must know an address before the server listens on it. */
export async function resolveListenAddresses(
  config: ListenerConfig,
  choosePort: ChoosePort,
): Promise<ServerAddresses> {
  const { clientAdvertise, peerAdvertise } = config;
  const clientListen = await choosePort(config.clientListen);
  const peerListen = config.peerListen === 'none' ? undefined : await choosePort(config.peerListen);
  return {
    clientListen,
    peerListen,
    clientAdvertise,
    peerAdvertise,
    client: clientAdvertise ?? clientListen,
  };
}

/** Returns the IP addresses of this machine. */
export function localHosts(): readonly string[] {
  return Object.values(networkInterfaces()).flatMap((found = []) => found.map(({ address }) => address));
}

/** Returns a host's IP addresses, or an empty list if the lookup fails. */
export async function resolveHost(host: string): Promise<readonly string[]> {
  const found = await lookup(host, { all: true }).catch(() => []);
  return found.map(({ address }) => address);
}
