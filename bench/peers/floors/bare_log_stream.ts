/**
 * The protocol of the bare replicated log. The sender streams fixed-size records. The receiver acknowledges
 * each durable record with one byte, in order.
 */
import { once } from 'node:events';
import { connect, type Socket } from 'node:net';

export const HOST = '127.0.0.1';

export async function dial(port: number): Promise<Socket> {
  const socket = connect({ host: HOST, port, noDelay: true });
  await once(socket, 'connect');
  return socket;
}

/** Returns a function that queues bytes. `send` receives all bytes of one event loop turn together. */
export function batchPerTurn(send: (bytes: Buffer) => void): (bytes: Uint8Array) => void {
  const parts: Uint8Array[] = [];
  return (bytes) => {
    if (parts.push(bytes) === 1) setImmediate(() => send(Buffer.concat(parts.splice(0))));
  };
}
