/** Resolves a server's listen and advertised addresses from its configuration, and looks up host names. */
import { lookup } from 'node:dns/promises';
import { createServer } from 'node:net';
import { formatAddress, parseAddress } from '../src/foundation/address.ts';
import type { ListenerConfig } from '../src/foundation/settings/config.ts';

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

export async function resolveListenAddresses(config: ListenerConfig): Promise<ServerAddresses> {
  const { clientAdvertise, peerAdvertise } = config;
  const clientListen = await withFreePort(config.clientListen);
  const peerListen = config.peerListen === 'none' ? undefined : await withFreePort(config.peerListen);
  return {
    clientListen,
    peerListen,
    clientAdvertise,
    peerAdvertise,
    client: clientAdvertise ?? clientListen,
  };
}

/** Replaces port 0 with a free port, because members must know the address before it is bound. */
export async function withFreePort(address: string): Promise<string> {
  const { host, port } = parseAddress(address);
  if (port !== 0) return address;
  return new Promise((resolve, reject) => {
    const probe = createServer();
    probe.once('error', reject);
    probe.listen(0, host, () => {
      const bound = probe.address();
      const free = typeof bound === 'object' && bound !== null ? bound.port : 0;
      probe.close(() => resolve(formatAddress(host, free)));
    });
  });
}

/** Returns a host's IP addresses, or an empty list if the lookup fails. */
export async function resolveHost(host: string): Promise<readonly string[]> {
  const found = await lookup(host, { all: true }).catch(() => []);
  return found.map(({ address }) => address);
}
