/** A TCP proxy that can stop forwarding in both directions while its connections stay open. */
import { connect, createServer, type Server, type Socket } from 'node:net';

export class TcpProxy {
  /** The upstream address for new connections. Tests may change it. */
  target: string;
  frozen = false;
  accepted = 0;
  /** Bytes forwarded in both directions. */
  bytesForwarded = 0;
  readonly #server: Server;
  readonly #sockets = new Set<Socket>();

  constructor(target: string) {
    this.target = target;
    this.#server = createServer((near) => this.#accept(near));
  }

  async start(): Promise<string> {
    await new Promise<void>((resolve) => this.#server.listen(0, '127.0.0.1', resolve));
    const address = this.#server.address();
    if (address === null || typeof address === 'string') throw new Error('no address');
    return `127.0.0.1:${address.port}`;
  }

  /** Stops forwarding without notifying either end. */
  freeze(): void {
    this.frozen = true;
    for (const socket of this.#sockets) socket.pause();
  }

  thaw(): void {
    this.frozen = false;
    for (const socket of this.#sockets) socket.resume();
  }

  /** Destroys all open connections. */
  dropConnections(): void {
    for (const socket of this.#sockets) socket.destroy();
  }

  async close(): Promise<void> {
    this.dropConnections();
    await new Promise<void>((resolve) => this.#server.close(() => resolve()));
  }

  #accept(near: Socket): void {
    this.accepted++;
    const port = Number(this.target.slice(this.target.lastIndexOf(':') + 1));
    const far = connect({ host: '127.0.0.1', port, noDelay: true });
    this.#forward(near, far);
    this.#forward(far, near);
  }

  #forward(from: Socket, to: Socket): void {
    this.#sockets.add(from);
    from.on('data', (chunk) => {
      this.bytesForwarded += chunk.length;
      if (!to.write(chunk)) from.pause();
    });
    to.on('drain', () => {
      if (!this.frozen) from.resume();
    });
    from.on('error', () => to.destroy());
    from.on('close', () => {
      this.#sockets.delete(from);
      to.destroy();
    });
    if (this.frozen) from.pause();
  }
}
