/**
 * A minimal HTTP/1.1 client, so that client overhead does not dominate the measurement. Each connection
 * carries one request at a time.
 */
import { connect, type Socket } from 'node:net';

const HEAD_END = Buffer.from('\r\n\r\n');

class Connection {
  readonly #socket: Socket;
  #received: Buffer = Buffer.alloc(0);
  #pending: { resolve(body: Buffer): void; reject(error: Error): void } | undefined;

  constructor(port: number) {
    this.#socket = connect({ host: '127.0.0.1', port, noDelay: true });
    this.#socket.on('data', (chunk: Buffer) => this.#read(chunk));
    this.#socket.on('error', (error) => this.#pending?.reject(error));
  }

  request(head: string, body: Uint8Array | undefined): Promise<Buffer> {
    return new Promise((resolve, reject) => {
      this.#pending = { resolve, reject };
      this.#socket.write(body === undefined ? head : Buffer.concat([Buffer.from(head), body]));
    });
  }

  close(): void {
    this.#socket.destroy();
  }

  #read(chunk: Buffer): void {
    this.#received = this.#received.length === 0 ? chunk : Buffer.concat([this.#received, chunk]);
    const headEnd = this.#received.indexOf(HEAD_END);
    if (headEnd < 0) return;
    const head = this.#received.toString('latin1', 0, headEnd);
    const length = Number(/\r\ncontent-length: *(\d+)/i.exec(head)?.[1]);
    const bodyAt = headEnd + HEAD_END.length;
    if (this.#received.length < bodyAt + length) return;
    const body = this.#received.subarray(bodyAt, bodyAt + length);
    this.#received = Buffer.alloc(0);
    if (/^HTTP\/1\.1 200/.test(head)) this.#pending?.resolve(body);
    else this.#pending?.reject(new Error(`${head}\n${body}`));
  }
}

export class HttpClient {
  readonly #all: Connection[];
  readonly #idle: Connection[];
  readonly #port: number;

  /** REQUIRES: at most `connections` requests are in flight at a time. */
  constructor(port: number, connections: number) {
    this.#port = port;
    this.#all = Array.from({ length: connections }, () => new Connection(port));
    this.#idle = [...this.#all];
  }

  /** @throws Error if the response status is not 200 */
  async request(method: string, path: string, body?: Uint8Array): Promise<Buffer> {
    const connection = this.#idle.pop()!;
    const length = body === undefined ? '' : `content-length: ${body.length}\r\n`;
    const head = `${method} ${path} HTTP/1.1\r\nhost: 127.0.0.1:${this.#port}\r\n${length}\r\n`;
    const response = await connection.request(head, body);
    this.#idle.push(connection);
    return response;
  }

  close(): void {
    for (const connection of this.#all) connection.close();
  }
}
