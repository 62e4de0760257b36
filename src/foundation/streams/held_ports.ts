/** Keeps a port bound between its choice and its use, so that the system gives it to nobody else. */
import { once } from 'node:events';
import { type AddressInfo, createServer, type Server } from 'node:net';
import { formatAddress, parseAddress } from './address.ts';

const holders = new Map<string, Server>();

/** Replaces port 0 with a free port, and returns any other address unchanged. */
export type ChoosePort = (address: string) => Promise<string>;

/** Holds each port that `work` chooses until a listener takes it over, or `work` ends. */
export async function holdingPorts<T>(work: (choose: ChoosePort) => Promise<T>): Promise<T> {
  const chosen: string[] = [];
  const choose: ChoosePort = async (address) => {
    const { host, port } = parseAddress(address);
    if (port !== 0) return address;
    const holder = createServer((socket) => socket.destroy());
    await once(holder.listen({ port, host, exclusive: true }), 'listening');
    // From now on only an accept can fail. The port stays bound, and the connection was to be dropped.
    holder.on('error', () => undefined);
    const held = formatAddress(host, (holder.address() as AddressInfo).port);
    holders.set(held, holder);
    chosen.push(held);
    return held;
  };
  try {
    return await work(choose);
  } finally {
    await Promise.all(chosen.map(releasePort));
  }
}

export const isHeld = (address: string): boolean => holders.has(address);

/** Closes the port's holder, and resolves when the port can be bound. Returns undefined if it is not held. */
export function releasePort(address: string): Promise<unknown> | undefined {
  const holder = holders.get(address);
  holders.delete(address);
  return holder && once(holder.close(), 'close');
}
