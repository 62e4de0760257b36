/** Finds free TCP ports on the loopback address. */
import { createServer, type Server } from 'node:net';

/** Returns `count` loopback ports, `step` apart, that were free a moment ago. */
export async function freePorts(count: number, step = 1): Promise<number[]> {
  for (let attempt = 0; attempt < 200; attempt++) {
    // Stay below the ephemeral port range, which the OS uses for outgoing connections.
    const base = 10_000 + Math.floor(Math.random() * 20_000);
    const ports = Array.from({ length: count }, (_, i) => base + i * step);
    const servers = await Promise.all(ports.map(listenOn));
    const free = servers.every((server) => server !== undefined);
    await Promise.all(servers.map((server) => server && new Promise((resolve) => server.close(resolve))));
    if (free) return ports;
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
