/**
 * Where a server listens and where others are told to find it, as its settings say; and what the names of hosts stand for.
 */
import { lookup } from 'node:dns/promises';
import { createServer } from 'node:net';
import type { DoorConfig } from '../src/config.ts';
import { formatAddress, parseAddress } from '../src/foundation/address.ts';

export interface ServerAddresses {
  readonly clientListen: string;
  /** undefined: other nodes connect over a NATS server only. */
  readonly peerListen: string | undefined;
  /** What others are told, where settings say it. */
  readonly clientAdvertise: string | undefined;
  readonly peerAdvertise: string | undefined;
  /** As the server itself shows it: told, or listened on. */
  readonly client: string;
}

export async function resolveListenAddresses(config: DoorConfig): Promise<ServerAddresses> {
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

/** Port 0 becomes a free one: members must know an address before it is bound. */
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

/** The numeric addresses of a host; none where its name is unknown. */
export async function resolveHost(host: string): Promise<readonly string[]> {
  const found = await lookup(host, { all: true }).catch(() => []);
  return found.map(({ address }) => address);
}
