/**
 * Finds free TCP ports on the loopback address.
 *
 * A port is free between its choice and its use, and again while a node restarts. So that no other test
 * takes it then, a process reserves each port that it chooses until it exits, by binding the UDP port of the
 * same number.
 */
import { createSocket, type Socket } from 'node:dgram';
import { createServer, type Server } from 'node:net';

/** Returns undefined if a test has reserved the port. */
function reserve(port: number): Promise<Socket | undefined> {
  return new Promise((resolve) => {
    const socket = createSocket('udp4');
    socket.once('error', () => socket.close(() => resolve(undefined)));
    socket.bind(port, '127.0.0.1', () => resolve(socket.unref()));
  });
}

async function isUnused(port: number): Promise<boolean> {
  const server = await listenOn(port);
  if (server !== undefined) await new Promise((resolve) => server.close(resolve));
  return server !== undefined;
}

/** Reserves all of the ports, or none and returns false. */
export async function reservePorts(ports: readonly number[]): Promise<boolean> {
  const sockets = await Promise.all(ports.map(reserve));
  // Probe only reserved ports: the probe itself would take a port from its owner for a moment.
  if (!sockets.includes(undefined) && (await Promise.all(ports.map(isUnused))).every(Boolean)) return true;
  for (const socket of sockets) socket?.close();
  return false;
}

/** Reserves and returns `count` free loopback ports, `step` apart. */
export async function freePorts(count: number, step = 1): Promise<number[]> {
  for (let attempt = 0; attempt < 200; attempt++) {
    // Stay below the ephemeral port range, which the OS uses for outgoing connections.
    const base = 10_000 + Math.floor(Math.random() * 20_000);
    const ports = Array.from({ length: count }, (_, i) => base + i * step);
    if (await reservePorts(ports)) return ports;
  }
  throw new Error('no free ports');
}

export async function freePort(): Promise<number> {
  return (await freePorts(1))[0]!;
}

/** Occupies a port by listening on it. Returns undefined if the port is already in use. */
export function listenOn(port: number): Promise<Server | undefined> {
  return new Promise((resolve) => {
    const server = createServer();
    server.once('error', () => resolve(undefined));
    server.listen(port, '127.0.0.1', () => resolve(server));
  });
}
