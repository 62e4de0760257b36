/**
 * Peer connections over mutual TLS 1.3.
 *
 * node:tls verifies the peer's certificate chain. The expected identity depends on the node ID that the peer
 * claims, so the transport checks it later through `verifierFor`. Rejections are sent in the peer protocol,
 * so that both sides can log the reason.
 *
 * Invariants:
 * - Sessions are never resumed, because resumption skips certificate checks.
 * - With `allowsPlain`, a peer is dialed in plaintext only after it dropped a TLS handshake without
 *   responding.
 * - Pending handshakes are limited in number and time.
 */
import { createServer, isIP, type Server, type Socket } from 'node:net';
import { connect, TLSSocket } from 'node:tls';
import type { Ports } from '../src/foundation/ports.ts';
import { formatAddress, type HostPort } from '../src/foundation/streams/address.ts';
import { TlsAcceptor } from '../src/security/tls/tls_acceptor.ts';
import type { TlsCredentials } from '../src/security/tls/tls_credentials.ts';
import type { PeerIdentity, PeerSocket } from './connector.ts';
import { checkPeerCertificate, type PeerCertificateRules } from './peer_certificate.ts';
import type { Refusal } from './peer_handshake.ts';
import { type AcceptEvents, SOCKET_OPTIONS, type SocketLayer } from './tcp.ts';

interface TlsSocketsOptions {
  readonly credentials: TlsCredentials;
  readonly rules: PeerCertificateRules;
  /** Whether to accept and dial plaintext connections for peers that do not use TLS yet. */
  readonly allowsPlain: boolean;
  readonly ports: Ports;
  /** Time limit for an incoming TLS handshake. Default 3000. */
  readonly handshakeTimeoutMs?: number;
  /** Maximum number of pending handshakes. Beyond it, the oldest is dropped. Default 128. */
  readonly maxHandshakes?: number;
}

/** Error codes seen when a plaintext peer treats the TLS handshake as a corrupt frame and disconnects. */
const PLAINTEXT_PEER_ERRORS: readonly unknown[] = ['ECONNRESET', 'EPIPE', 'ERR_SSL_WRONG_VERSION_NUMBER'];

const NO_TLS: Refusal = {
  code: 'UNAUTHENTICATED',
  message: 'plaintext connection rejected: peerTls.mode is require on this node',
};

export class TlsSockets implements SocketLayer {
  readonly #options: TlsSocketsOptions;
  /** Addresses that dropped the last TLS handshake. Bounded by the number of registered peer addresses. */
  readonly #plaintextPeers = new Set<string>();
  /** Accepted connections with a pending handshake, oldest first. */
  readonly #handshakes = new Set<Socket>();
  #acceptor: TlsAcceptor | undefined;
  #unsubscribe: (() => void) | undefined;

  constructor(options: TlsSocketsOptions) {
    this.#options = options;
  }

  dial({ host, port }: HostPort, ready: () => void): Socket {
    const address = formatAddress(host, port);
    let connected = false;
    const socket = connect({
      host,
      port,
      secureContext: this.#options.credentials.clientContext,
      ...(isIP(host) === 0 && { servername: host }),
      // `verifierFor` validates the certificate instead, so that a rejection can include the reason.
      rejectUnauthorized: false,
      checkServerIdentity: () => undefined,
    });
    socket.once('connect', () => {
      connected = true;
      socket.setNoDelay(SOCKET_OPTIONS.noDelay);
      socket.setKeepAlive(SOCKET_OPTIONS.keepAlive, SOCKET_OPTIONS.keepAliveInitialDelay);
    });
    let secure = false;
    socket.once('secureConnect', () => {
      secure = true;
      this.#plaintextPeers.delete(address);
      ready();
    });
    socket.once('error', (error) => {
      if (secure) return;
      const hungUp = connected && 'code' in error && PLAINTEXT_PEER_ERRORS.includes(error.code);
      if (hungUp) this.#plaintextPeers.add(address);
      else this.#plaintextPeers.delete(address);
    });
    return socket;
  }

  lacksTls({ host, port }: HostPort): boolean {
    return this.#options.allowsPlain && this.#plaintextPeers.has(formatAddress(host, port));
  }

  createServer({ accept, refused, credentialsChanged }: AcceptEvents): Server {
    const { credentials, handshakeTimeoutMs = 3000, ports, maxHandshakes = 128 } = this.#options;
    this.#acceptor = new TlsAcceptor({
      credentials,
      clientCertificates: 'judged',
      // Always accept plaintext here. If it is not allowed, the peer protocol rejects it with an explanation.
      acceptsPlain: true,
      handshakeTimeoutMs,
      accept: (socket, rawSocket) => {
        this.#handshakes.delete(rawSocket);
        accept(socket);
      },
      onRejected: (reason, remote) => {
        // A missing address means that one side had already closed the connection.
        if (remote !== undefined) refused(reason, remote);
      },
    });
    // Subscribe after the acceptor, so that it has the new certificates before peers reconnect.
    this.#unsubscribe = credentials.onChange(() => {
      // Pending handshakes still use the old certificates.
      this.#abortHandshakes();
      credentialsChanged();
    });
    return createServer(SOCKET_OPTIONS, (socket) => {
      this.#handshakes.add(socket);
      const timer = ports.timers.after(handshakeTimeoutMs, () => {
        if (this.#handshakes.has(socket)) socket.destroy();
      });
      socket.on('error', () => socket.destroy());
      socket.on('close', () => {
        timer.cancel();
        this.#handshakes.delete(socket);
      });
      const [oldest] = this.#handshakes;
      if (this.#handshakes.size > maxHandshakes) oldest?.destroy();
      this.#acceptor?.handleConnection(socket);
    });
  }

  verifierFor(socket: PeerSocket): PeerIdentity | undefined {
    const { allowsPlain, credentials, ports, rules } = this.#options;
    if (!(socket instanceof TLSSocket)) return allowsPlain ? undefined : { verifyClaim: () => NO_TLS };
    const invalid = credentials.material.revocations.problemOf(socket, ports.clock.wallMs());
    const certificate = socket.getPeerX509Certificate();
    return { verifyClaim: (claim) => checkPeerCertificate({ certificate, invalid }, claim, rules) };
  }

  close(): void {
    this.#unsubscribe?.();
    this.#acceptor?.close();
    this.#abortHandshakes();
  }

  #abortHandshakes(): void {
    for (const socket of this.#handshakes) socket.destroy();
  }
}
