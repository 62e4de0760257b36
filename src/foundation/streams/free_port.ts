/**
 * Keeps a listener from taking over another program's port. macOS and Windows let one program bind 127.0.0.1
 * while another listens on 0.0.0.0, and give new connections to the narrower address.
 *
 * Invariant: the check connects only to an address that it could bind, so never to another machine, and it
 * sends nothing.
 */
import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Server } from 'node:net';
import { listenFailed } from '../errors.ts';
import { formatAddress, parseAddress } from './address.ts';
import { isHeld, releasePort } from './held_ports.ts';

/** The kernel accepts or refuses a local connection at once, unless a firewall drops it. */
const CONNECT_TIMEOUT_MS = 250;

const LOOPBACKS_OF_WILDCARD: Readonly<Record<string, readonly string[]>> = {
  '0.0.0.0': ['127.0.0.1'],
  '::': ['::1', '127.0.0.1'],
};

/** Like `server.listen`, but the server also emits EADDRINUSE if another one accepts connections there. */
export function listenIfFree(server: Server, port: number, host: string, listening?: () => void): Server {
  if (port === 0) return server.listen(port, host, listening);
  let isClosed = false;
  server.once('close', () => {
    isClosed = true;
  });
  const free = releasePort(formatAddress(host, port)) ?? checkPortIsFree(port, host);
  free
    .then(() => isClosed || server.listen(port, host, listening))
    .catch((error: unknown) => isClosed || server.emit('error', error));
  return server;
}

/** @throws KvError UNAVAILABLE if a server could not listen on the address */
export async function mustBeFree(address: string): Promise<void> {
  const { host, port } = parseAddress(address);
  if (port === 0 || isHeld(address)) return;
  await checkPortIsFree(port, host).catch((cause: Error) => {
    throw listenFailed(address, cause);
  });
}

/** @throws The system's error if the port cannot be bound, or one with the code EADDRINUSE */
export async function checkPortIsFree(port: number, host: string): Promise<void> {
  const trial = createServer((socket) => socket.destroy());
  await once(trial.listen({ port, host, exclusive: true }), 'listening');
  const { address } = trial.address() as AddressInfo;
  await once(trial.close(), 'close');
  for (const target of LOOPBACKS_OF_WILDCARD[address] ?? [address]) {
    if (!(await acceptsConnections(port, target))) continue;
    const message = `listen EADDRINUSE: another server accepts connections at ${formatAddress(target, port)}`;
    throw Object.assign(new Error(message), { code: 'EADDRINUSE', syscall: 'listen', address, port });
  }
}

function acceptsConnections(port: number, host: string): Promise<boolean> {
  return new Promise((resolve) => {
    const socket = connect({ port, host, timeout: CONNECT_TIMEOUT_MS });
    const finish = (accepts: boolean): void => {
      socket.destroy();
      resolve(accepts);
    };
    // A socket connects to itself if the kernel picks the free port as its source.
    socket.once('connect', () => finish(socket.localPort !== port));
    socket.on('error', () => finish(false));
    // After a pause of the event loop, timers run before a connection that is already established.
    socket.once('timeout', () => socket.setTimeout(CONNECT_TIMEOUT_MS, () => finish(false)));
  });
}
