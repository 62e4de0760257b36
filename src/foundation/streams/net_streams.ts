/** Byte streams over TCP (node:net). */

import { connect, createServer, Socket } from 'node:net';
import { KvError, listenFailed } from '../errors.ts';
import type { ByteStream, ListenEvents, StreamListener } from './byte_stream.ts';
import { listenIfFree } from './free_port.ts';

/**
 * TCP keepalive stops firewalls and NAT from dropping idle connections. It also detects peers that
 * disappeared silently, whose connections would otherwise stay open forever.
 */
export const SOCKET_OPTIONS = { noDelay: true, keepAlive: true, keepAliveInitialDelay: 30_000 } as const;

/** Whether a stream has a descriptor and ports, unlike one over NATS or in the simulator. */
export const isSocket = (stream: ByteStream | undefined): stream is Socket => stream instanceof Socket;

export function dialTcp(address: string): Socket {
  const { host, port } = splitHostPort(address);
  return connect({ host, port, ...SOCKET_OPTIONS });
}

/** Like `dialTcp`, but the connection does not keep the process alive. */
export function dialTcpUnref(address: string): ByteStream {
  const { host, port } = splitHostPort(address);
  return connect({ host, port, ...SOCKET_OPTIONS }).unref();
}

export function listenTcp(address: string, events: ListenEvents<Socket>): Promise<StreamListener> {
  const { host, port } = splitHostPort(address);
  const server = createServer(SOCKET_OPTIONS, (socket) => {
    // A connection that was reset has no address, but may still have data, and would pass for a local one.
    if (socket.remoteAddress === undefined) socket.destroy();
    else events.accept(socket);
  });
  return new Promise((resolve, reject) => {
    server.once('error', (cause) => {
      reject(listenFailed(address, cause));
    });
    listenIfFree(server, port, host, () => {
      server.removeAllListeners('error');
      server.on('error', (error) => events.failed(error));
      resolve({
        address: formatAddress(server.address()),
        close: () => new Promise((closed) => server.close(() => closed())),
      });
    });
  });
}

/**
 * Passes at least the first `count` bytes of an unread connection to the callback, without consuming them. If
 * the stream is not a socket, the callback immediately gets an empty array. It is not called if the
 * connection closes first.
 */
export function peek(stream: ByteStream, count: number, onHead: (head: Uint8Array) => void): void {
  if (!(stream instanceof Socket)) {
    onHead(new Uint8Array(0));
    return;
  }
  const socket = stream;
  let head: Buffer = Buffer.alloc(0);
  const onReadable = (): void => {
    for (let chunk: unknown = socket.read(); Buffer.isBuffer(chunk); chunk = socket.read()) {
      head = head.length === 0 ? chunk : Buffer.concat([head, chunk]);
    }
    if (head.length < count && !socket.readableEnded) return;
    socket.removeListener('readable', onReadable);
    if (head.length === 0) {
      socket.destroy();
      return;
    }
    socket.unshift(head);
    onHead(head);
  };
  socket.on('readable', onReadable);
  socket.once('end', () => {
    if (head.length < count) socket.destroy();
  });
}

function splitHostPort(address: string): { host: string; port: number } {
  const colon = address.lastIndexOf(':');
  return { host: address.slice(0, colon).replace(/^\[|\]$/g, ''), port: Number(address.slice(colon + 1)) };
}

function formatAddress(address: ReturnType<ReturnType<typeof createServer>['address']>): string {
  if (address === null || typeof address === 'string') {
    throw new KvError('INTERNAL', `listening on an unexpected address ${address}`);
  }
  return address.family === 'IPv6'
    ? `[${address.address}]:${address.port}`
    : `${address.address}:${address.port}`;
}
