/**
 * The accepting end of TLS on a port that may take plain connections, too.
 *
 * A TLS connection begins with the bytes 22 and 3. No plain protocol here does: read as the length of a first frame of ours they would say 790 bytes at least, and those of HTTP begin with letters.
 *
 * Invariants: TLS 1.3 or nothing; a handshake is bounded in time; after the files have changed, new connections are judged by the new ones, resumed sessions included.
 */
import { Socket } from 'node:net';
import { createServer, type Server, type TLSSocket } from 'node:tls';
import type { ByteStream } from '../streams/byte_stream.ts';
import { peek } from '../streams/net_streams.ts';
import type { TlsCredentials } from './tls_credentials.ts';

const HANDSHAKE = 22;
const MAJOR_VERSION = 3;

/** Whether the other end is asked for a certificate. `judged`: by `accept`, which gets every connection and can tell the other end what is wrong. */
export type AskedCertificates = 'no' | 'judged';

export interface TlsAcceptorOptions {
  readonly credentials: TlsCredentials;
  readonly clientCertificates: AskedCertificates;
  /** Whether plain connections are taken as well. */
  readonly takesPlain: boolean;
  readonly handshakeTimeoutMs: number;
  /** Protocols offered to clients that ask for one by ALPN, best first. */
  readonly protocols?: readonly string[] | undefined;
  /** Takes a connection whose bytes nobody has read yet: decrypted, or plain. `taken` is what `take` was given for it. */
  readonly accept: (stream: Socket, taken: Socket) => void;
  /** A handshake has failed, or a plain connection was refused. */
  readonly refused: (reason: string, remoteAddress: string | undefined) => void;
}

export class TlsAcceptor {
  readonly #options: TlsAcceptorOptions;
  readonly #server: Server;
  readonly #forget: () => void;
  /** Connections in their handshake, by their two ends: node:tls does not say which one a TLS socket was made of. */
  readonly #handshakes = new Map<string, Socket>();

  constructor(options: TlsAcceptorOptions) {
    this.#options = options;
    const { credentials, handshakeTimeoutMs, protocols, refused } = options;
    this.#server = createServer({
      ...this.#contextOptions(),
      handshakeTimeout: handshakeTimeoutMs,
      ...(protocols && { ALPNProtocols: [...protocols] }),
    });
    this.#server.on('secureConnection', (socket) => this.#secured(socket));
    this.#server.on('tlsClientError', (error, socket) => {
      refused(`the TLS handshake failed: ${reasonOf(error)}`, socket.remoteAddress);
      socket.destroy();
    });
    this.#forget = credentials.onChange(() => this.#server.setSecureContext(this.#contextOptions()));
  }

  /** Takes a connection that nobody has read from yet. */
  take(stream: ByteStream): void {
    if (!(stream instanceof Socket)) {
      stream.destroy();
      return;
    }
    peek(stream, 2, (head) => {
      if (head[0] === HANDSHAKE && head[1] === MAJOR_VERSION) this.#begin(stream);
      else if (this.#options.takesPlain) this.#options.accept(stream, stream);
      else {
        this.#options.refused('a connection without TLS', stream.remoteAddress);
        stream.destroy();
      }
    });
  }

  close(): void {
    this.#forget();
  }

  #begin(stream: Socket): void {
    const ends = endsOf(stream);
    this.#handshakes.set(ends, stream);
    stream.on('close', () => {
      if (this.#handshakes.get(ends) === stream) this.#handshakes.delete(ends);
    });
    this.#server.emit('connection', stream);
  }

  #secured(socket: TLSSocket): void {
    const ends = endsOf(socket);
    const taken = this.#handshakes.get(ends);
    this.#handshakes.delete(ends);
    // Without the other end's address the connection is lost already.
    if (taken === undefined) socket.destroy();
    else this.#options.accept(socket, taken);
  }

  /** All of them: a context forgets what it is not given again. */
  #contextOptions() {
    const { credentials, clientCertificates } = this.#options;
    return {
      ...credentials.material.options,
      requestCert: clientCertificates === 'judged',
      rejectUnauthorized: false,
    };
  }
}

const endsOf = ({ remoteAddress, remotePort, localAddress, localPort }: Socket): string =>
  [remoteAddress, remotePort, localAddress, localPort].join();

/** OpenSSL's messages hold places in its source: its codes are easier to read. */
const reasonOf = (error: Error): string =>
  'code' in error && typeof error.code === 'string' ? error.code : error.message;
