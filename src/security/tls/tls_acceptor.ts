/**
 * Server-side TLS for a port that may also accept plaintext connections, and the validation of a client's
 * certificate.
 *
 * A TLS connection starts with the bytes 22 and 3. No supported plaintext protocol does: as a Kvorum frame
 * length they would mean a first frame of at least 790 bytes, and HTTP starts with letters.
 *
 * A client's certificate is validated after the handshake. A rejection during it gives the client only an
 * alert code, and often not even that.
 *
 * Invariants:
 * - TLS 1.3 is required.
 * - Handshakes have a timeout.
 * - After a certificate reload, new connections are validated against the new files, including resumed
 *   sessions.
 * - If certificates are required, only clients with a valid one are accepted. Node reports a resumed session
 *   as authorized even if it began without a certificate, so its presence is checked too.
 */
import { Socket } from 'node:net';
import { createServer, type Server, type TLSSocket } from 'node:tls';
import { KvError, messageOf } from '../../foundation/errors.ts';
import type { ByteStream } from '../../foundation/streams/byte_stream.ts';
import { peek } from '../../foundation/streams/net_streams.ts';
import { namesOf } from '../certificates/names.ts';
import type { TlsCredentials } from './tls_credentials.ts';

const HANDSHAKE = 22;
const MAJOR_VERSION = 3;

/**
 * Whether to request a client certificate. With 'judged', `accept` receives every connection and must
 * validate the certificate, so it can explain a rejection to the peer.
 */
type CertificateRequestMode = 'no' | 'judged';

interface TlsAcceptorOptions {
  readonly credentials: TlsCredentials;
  readonly clientCertificates: CertificateRequestMode;
  /** Whether plaintext connections are also accepted. */
  readonly acceptsPlain: boolean;
  readonly handshakeTimeoutMs: number;
  /** ALPN protocols, in order of preference. */
  readonly protocols?: readonly string[] | undefined;
  /** Receives an unread TLS or plaintext connection. The second argument is the underlying TCP socket. */
  readonly accept: (stream: Socket, rawSocket: Socket) => void;
  /** Called when a handshake fails or a plaintext connection is rejected. */
  readonly onRejected: (reason: string, remoteAddress: string | undefined) => void;
}

export class TlsAcceptor {
  readonly #options: TlsAcceptorOptions;
  readonly #server: Server;
  readonly #unsubscribe: () => void;
  /**
   * TCP sockets with a pending handshake, keyed by address 4-tuple. node:tls does not expose the socket under
   * a TLS socket.
   */
  readonly #handshakes = new Map<string, Socket>();

  constructor(options: TlsAcceptorOptions) {
    this.#options = options;
    const { credentials, handshakeTimeoutMs, protocols, onRejected } = options;
    this.#server = createServer({
      ...this.#contextOptions(),
      handshakeTimeout: handshakeTimeoutMs,
      ...(protocols && { ALPNProtocols: [...protocols] }),
    });
    this.#server.on('secureConnection', (socket) => this.#onSecureConnection(socket));
    this.#server.on('tlsClientError', (error, socket) => {
      onRejected(`the TLS handshake failed: ${reasonOf(error)}`, socket.remoteAddress);
      socket.destroy();
    });
    this.#unsubscribe = credentials.onChange(() => this.#server.setSecureContext(this.#contextOptions()));
  }

  /** Handles a new connection, which must not have been read from yet. */
  handleConnection(stream: ByteStream): void {
    if (!(stream instanceof Socket)) {
      stream.destroy();
      return;
    }
    peek(stream, 2, (head) => {
      if (head[0] === HANDSHAKE && head[1] === MAJOR_VERSION) this.#startHandshake(stream);
      else if (this.#options.acceptsPlain) this.#options.accept(stream, stream);
      else {
        this.#options.onRejected(
          'plaintext connection rejected: this listener requires TLS',
          stream.remoteAddress,
        );
        stream.destroy();
      }
    });
  }

  close(): void {
    this.#unsubscribe();
  }

  #startHandshake(stream: Socket): void {
    const key = connectionKey(stream);
    this.#handshakes.set(key, stream);
    stream.on('close', () => {
      if (this.#handshakes.get(key) === stream) this.#handshakes.delete(key);
    });
    this.#server.emit('connection', stream);
  }

  #onSecureConnection(socket: TLSSocket): void {
    const key = connectionKey(socket);
    const rawSocket = this.#handshakes.get(key);
    this.#handshakes.delete(key);
    // The lookup fails only if the remote address is gone, which means the connection is already closed.
    if (rawSocket === undefined) socket.destroy();
    else this.#options.accept(socket, rawSocket);
  }

  /** Returns the complete options, because `setSecureContext` resets any that are omitted. */
  #contextOptions() {
    const { credentials, clientCertificates } = this.#options;
    return {
      ...credentials.material.options,
      requestCert: clientCertificates === 'judged',
      rejectUnauthorized: false,
    };
  }
}

const connectionKey = ({ remoteAddress, remotePort, localAddress, localPort }: Socket): string =>
  [remoteAddress, remotePort, localAddress, localPort].join();

/** Prefers the error code, because OpenSSL messages are cluttered with source locations. */
const reasonOf = (error: Error): string =>
  'code' in error && typeof error.code === 'string' ? error.code : error.message;

const MAX_DISPLAY_NAME_LENGTH = 64;
/** By OpenSSL's code. */
const REFUSAL_REASONS = new Map([
  ['CERT_REVOKED', 'certificateRevoked'],
  ['CERT_HAS_EXPIRED', 'certificateExpired'],
]);

/** Whether clients must present a certificate. With 'optional', a presented one must still be valid. */
export type ClientCertificates = 'no' | 'optional' | 'yes';

export interface CertificateCheck {
  /** The user name. Undefined if there is no certificate or it has no common name. */
  readonly name: string | undefined;
  /** Why the client is rejected, or undefined if it is accepted. */
  readonly refusal: KvError | undefined;
}

/** @param invalid Why the certificate failed verification, if it did. */
export function checkClientCertificate(
  socket: TLSSocket,
  policy: ClientCertificates,
  invalid: string | undefined,
): CertificateCheck {
  if (policy === 'no') return { name: undefined, refusal: undefined };
  const certificate = socket.getPeerX509Certificate();
  if (certificate === undefined) {
    const refusal =
      policy === 'yes'
        ? new KvError('AUTH_FAILED', 'the node requires a client certificate: set cert and key', {
            details: { reason: 'certificate' },
          })
        : undefined;
    return { name: undefined, refusal };
  }
  let name: string | undefined;
  let problem = invalid;
  try {
    // The empty name is reserved for the cluster's internal identity.
    name = namesOf(certificate.raw).commonName || undefined;
  } catch (error) {
    problem ??= messageOf(error);
  }
  if (problem === undefined) return { name, refusal: undefined };
  const subject = name === undefined ? 'this client' : JSON.stringify(name.slice(0, MAX_DISPLAY_NAME_LENGTH));
  return {
    name,
    refusal: new KvError('AUTH_FAILED', `the node rejected the certificate of ${subject}: ${problem}`, {
      details: { reason: REFUSAL_REASONS.get(problem) ?? 'certificate' },
    }),
  };
}
