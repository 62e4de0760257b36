/**
 * Connections between nodes over TLS 1.3, on which both ends show certificates.
 *
 * node:tls checks the chain of the other end's certificate; whose it must be depends on the node that the other end says it is, so the transport asks `vouchesFor` once that is known. A certificate that is
 * refused gets a refusal in the peer protocol, so that both ends can log the reason.
 *
 * Invariants: no session is resumed (then nobody would look at certificates); with `allowsPlain` a peer is dialed without TLS only when it hung up on a TLS handshake without an answer;
 * connections that have not finished the handshake are bounded in number and in time.
 */
import { createServer, isIP, type Server, type Socket } from 'node:net';
import { connect, TLSSocket } from 'node:tls';
import { formatAddress, type HostPort } from '../src/foundation/address.ts';
import type { Ports } from '../src/ports.ts';
import { TlsAcceptor } from '../src/tls/tls_acceptor.ts';
import type { TlsCredentials } from '../src/tls/tls_credentials.ts';
import { certificateObjection, type PeerCertificateRules } from './peer_certificate.ts';
import type { Refusal } from './peer_handshake.ts';
import { type AcceptEvents, SOCKET_OPTIONS, type SocketLayer } from './tcp.ts';
import type { PeerSocket, PeerVoucher } from './way.ts';

export interface TlsSocketsOptions {
  readonly credentials: TlsCredentials;
  readonly rules: PeerCertificateRules;
  /** Whether peers that have no TLS yet are taken, and dialed. */
  readonly allowsPlain: boolean;
  readonly ports: Ports;
  /** Default 3000. */
  readonly handshakeTimeoutMs?: number;
  /** Connections in their handshake. Default 128; a newer one takes the place of the oldest. */
  readonly maxHandshakes?: number;
}

/** How a TLS handshake fails with a peer that takes it for a damaged frame and hangs up. */
const HUNG_UP: readonly unknown[] = ['ECONNRESET', 'EPIPE', 'ERR_SSL_WRONG_VERSION_NUMBER'];

const NO_TLS: Refusal = {
  code: 'UNAUTHENTICATED',
  message: 'a connection without TLS; this node takes none (its peerTls.mode is require)',
};

export class TlsSockets implements SocketLayer {
  readonly #options: TlsSocketsOptions;
  /** Peers that hung up on the last TLS handshake. As many as there are addresses on record. */
  readonly #withoutTls = new Set<string>();
  /** Accepted connections whose handshake is not over, oldest first. */
  readonly #handshakes = new Set<Socket>();
  #acceptor: TlsAcceptor | undefined;
  #forget: (() => void) | undefined;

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
      // `vouchesFor` judges the certificate, and can say why.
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
      this.#withoutTls.delete(address);
      ready();
    });
    socket.once('error', (error) => {
      if (secure) return;
      const hungUp = connected && 'code' in error && HUNG_UP.includes(error.code);
      if (hungUp) this.#withoutTls.add(address);
      else this.#withoutTls.delete(address);
    });
    return socket;
  }

  lacksTls({ host, port }: HostPort): boolean {
    return this.#options.allowsPlain && this.#withoutTls.has(formatAddress(host, port));
  }

  createServer({ accept, refused, credentialsChanged }: AcceptEvents): Server {
    const { credentials, handshakeTimeoutMs = 3000, ports, maxHandshakes = 128 } = this.#options;
    this.#acceptor = new TlsAcceptor({
      credentials,
      clientCertificates: 'judged',
      // Those that this node does not take get a refusal that says so.
      takesPlain: true,
      handshakeTimeoutMs,
      accept: (socket, taken) => {
        this.#handshakes.delete(taken);
        accept(socket);
      },
      refused: (reason, remote) => {
        // Without an address the connection had ended before: the other end, or this one, hung up.
        if (remote !== undefined) refused(reason, remote);
      },
    });
    // After the acceptor: new connections must meet the new certificates.
    this.#forget = credentials.onChange(() => {
      // They began with the earlier ones.
      this.#endHandshakes();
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
      this.#acceptor?.take(socket);
    });
  }

  vouchesFor(socket: PeerSocket): PeerVoucher | undefined {
    const { allowsPlain, rules } = this.#options;
    if (!(socket instanceof TLSSocket)) return allowsPlain ? undefined : { objectionTo: () => NO_TLS };
    const certificate = socket.getPeerX509Certificate();
    const invalid = socket.authorized ? undefined : String(socket.authorizationError);
    return { objectionTo: (claim) => certificateObjection({ certificate, invalid }, claim, rules) };
  }

  close(): void {
    this.#forget?.();
    this.#acceptor?.close();
    this.#endHandshakes();
  }

  #endHandshakes(): void {
    for (const socket of this.#handshakes) socket.destroy();
  }
}
