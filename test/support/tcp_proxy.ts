/** A TCP proxy with which tests count, filter, stall and cut traffic. No connection outlives `close`. */
import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Server, type Socket } from 'node:net';
import { parseAddress } from '../../src/foundation/streams/address.ts';

/** Returns whether to forward a chunk. A filter that delays or changes chunks writes them to `to` itself. */
type Filter = (chunk: Uint8Array, to: Socket) => boolean;

export interface TcpProxyOptions {
  /** Default: 127.0.0.1. */
  readonly host?: string;
  /** Default: any free port. */
  readonly port?: number;
  /** Replaces the forwarding of each connection, and must also pass on its end. `dial` opens the target. */
  readonly relay?: (client: Socket, dial: () => Socket) => void;
}

export class TcpProxy {
  address = '';
  /** The HOST:PORT for new connections. Tests may change it. */
  target: string;
  toServer: Filter = () => true;
  toClient: Filter = () => true;
  accepted = 0;
  /** Bytes forwarded in both directions. */
  bytesForwarded = 0;
  readonly #server: Server;
  readonly #sockets = new Set<Socket>();
  #frozen = false;

  private constructor(target: string, { relay }: TcpProxyOptions) {
    this.target = target;
    const options = { noDelay: true, allowHalfOpen: relay !== undefined };
    const dial = (): Socket => this.#track(connect({ ...parseAddress(this.target), ...options }));
    this.#server = createServer(options, (client) => {
      this.accepted++;
      this.#track(client);
      if (relay !== undefined) return relay(client, dial);
      const server = dial();
      this.#forward(client, server, 'toServer');
      this.#forward(server, client, 'toClient');
    });
  }

  static async start(target: string, options: TcpProxyOptions = {}): Promise<TcpProxy> {
    const { host = '127.0.0.1', port = 0 } = options;
    const proxy = new TcpProxy(target, options);
    await once(proxy.#server.listen(port, host), 'listening');
    proxy.address = `${host}:${(proxy.#server.address() as AddressInfo).port}`;
    return proxy;
  }

  /** Stops forwarding without notifying either end. */
  freeze(): void {
    this.#frozen = true;
    for (const socket of this.#sockets) socket.pause();
  }

  thaw(): void {
    this.#frozen = false;
    for (const socket of this.#sockets) socket.resume();
  }

  /** Destroys all open connections. */
  cut(): void {
    for (const socket of this.#sockets) socket.destroy();
  }

  async close(): Promise<void> {
    this.cut();
    await new Promise((resolve) => this.#server.close(resolve));
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  #track(socket: Socket): Socket {
    this.#sockets.add(socket);
    // Resets are expected, and 'close' follows every error.
    return socket.on('error', () => undefined).on('close', () => this.#sockets.delete(socket));
  }

  #forward(from: Socket, to: Socket, filter: 'toServer' | 'toClient'): void {
    from.on('data', (chunk: Buffer) => {
      if (!this[filter](chunk, to) || to.destroyed) return;
      this.bytesForwarded += chunk.length;
      if (!to.write(chunk)) from.pause();
    });
    to.on('drain', () => {
      if (!this.#frozen) from.resume();
    });
    from.on('close', () => to.destroy());
    if (this.#frozen) from.pause();
  }
}
