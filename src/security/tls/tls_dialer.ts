/**
 * Opens TLS connections for clients, and translates their failures into actionable error messages.
 *
 * In TLS 1.3, the client finishes its handshake before the node checks the client certificate. A rejection
 * therefore arrives later, as an alert or a closed connection.
 *
 * Invariants:
 * - TLS 1.3 is required.
 * - The node's certificate is verified against the dialed host. Node.js skips this check on resumption, so a
 *   session is reused only for the same address.
 * - All connections share one context until a file changes.
 * - If the changed files are invalid, the old context stays in use, and later connection errors mention this.
 */

import { X509Certificate } from 'node:crypto';
import { isIP } from 'node:net';
import {
  checkServerIdentity,
  connect,
  createSecureContext,
  type DetailedPeerCertificate,
  type SecureContext,
  type TLSSocket,
} from 'node:tls';
import { KvError, messageOf } from '../../foundation/errors.ts';
import { parseAddress } from '../../foundation/streams/address.ts';
import type { ByteStream, Dial } from '../../foundation/streams/byte_stream.ts';
import { SOCKET_OPTIONS } from '../../foundation/streams/net_streams.ts';
import { spelled } from '../../foundation/wording/spelling.ts';
import { pemBlocks } from '../certificates/pem.ts';
import { filesVersion, readTlsFiles, type TlsMaterial } from './tls_files.ts';
import type { TlsOptions } from './tls_options.ts';
import { intermediateAnchors } from './trust.ts';

const MAX_SESSIONS = 256;

/**
 * Returns a dialer whose connections do not keep the process alive.
 * @throws KvError INVALID_ARGUMENT, CONFIG_INVALID
 */
export function tlsDialer(options: TlsOptions): Dial {
  const dialer = new TlsDialer(options);
  return (address) => dialer.dial(address);
}

interface DialContext {
  readonly material: TlsMaterial;
  readonly secureContext: SecureContext;
}

class TlsDialer {
  readonly #options: TlsOptions;
  readonly #sessions = new Map<string, Buffer>();
  #context: DialContext;
  #version: string;
  /** Why the last certificate reload failed, if it did. */
  #reloadError: string | undefined;

  constructor(options: TlsOptions) {
    checkOptions(options);
    this.#options = options;
    this.#version = filesVersion(options);
    this.#context = contextOf(options);
  }

  dial(address: string): ByteStream {
    this.#reloadIfChanged();
    const { host, port } = parseAddress(address);
    const { serverName = host } = this.#options;
    const session = this.#sessions.get(address);
    // Session tickets are single-use.
    this.#sessions.delete(address);
    const context = this.#context;
    const socket = connect({
      host,
      port,
      secureContext: context.secureContext,
      ...(isIP(serverName) === 0 && { servername: serverName }),
      checkServerIdentity: (_host, certificate) =>
        checkServerIdentity(serverName, certificate) ??
        checkRevocation(context.material, certificate as DetailedPeerCertificate),
      ...(session && { session }),
    });
    socket.setNoDelay(SOCKET_OPTIONS.noDelay);
    socket.setKeepAlive(SOCKET_OPTIONS.keepAlive, SOCKET_OPTIONS.keepAliveInitialDelay);
    socket.unref();
    socket.on('session', (next) => {
      if (context === this.#context && this.#sessions.size < MAX_SESSIONS) this.#sessions.set(address, next);
    });
    return new TlsStream(socket, this.#reloadError);
  }

  #reloadIfChanged(): void {
    const version = filesVersion(this.#options);
    if (version === this.#version && this.#reloadError === undefined) return;
    this.#version = version;
    try {
      this.#context = contextOf(this.#options, this.#context.material);
      this.#reloadError = undefined;
      this.#sessions.clear();
    } catch (error) {
      this.#reloadError = messageOf(error);
    }
  }
}

/** Wraps a TLS socket and translates its errors into actionable messages. */
class TlsStream implements ByteStream {
  readonly #socket: TLSSocket;
  readonly #reloadError: string | undefined;
  #onError: ((error: Error) => void) | undefined;
  /** Set when the first data arrives, which shows that the node accepted the handshake. */
  #hasReceivedData = false;
  #isSecured = false;

  constructor(socket: TLSSocket, reloadError: string | undefined) {
    this.#socket = socket;
    this.#reloadError = reloadError;
    socket.once('secureConnect', () => {
      this.#isSecured = true;
    });
    socket.once('data', () => {
      this.#hasReceivedData = true;
    });
    socket.on('error', (error) => {
      if (this.#hasReceivedData) this.#fail(error);
      else this.#fail(tlsFailure(error, this.#isSecured));
    });
    socket.on('end', () => {
      if (this.#isSecured && !this.#hasReceivedData) this.#fail(closedAfterHandshake());
    });
  }

  get writableLength(): number {
    return this.#socket.writableLength;
  }

  get destroyed(): boolean {
    return this.#socket.destroyed;
  }

  get remoteAddress(): string | undefined {
    return this.#socket.remoteAddress;
  }

  get localAddress(): string | undefined {
    return this.#socket.localAddress;
  }

  /** Only the most recently added 'error' listener is called. */
  on(
    event: 'data' | 'error' | 'drain' | 'end' | 'close',
    listener: (value: Uint8Array & Error) => void,
  ): this {
    if (event === 'error') this.#onError = listener as (error: Error) => void;
    else this.#socket.on(event, listener);
    return this;
  }

  write(bytes: Uint8Array): boolean {
    return this.#socket.write(bytes);
  }

  end(onFlushed?: () => void): void {
    this.#socket.end(onFlushed);
  }

  destroy(): void {
    this.#socket.destroy();
  }

  pause(): void {
    this.#socket.pause();
  }

  resume(): void {
    this.#socket.resume();
  }

  #fail(error: Error): void {
    const { code, message } = error instanceof KvError ? error : new KvError('UNAVAILABLE', messageOf(error));
    const suffix =
      this.#reloadError === undefined ? '' : `; failed to reload the changed TLS files: ${this.#reloadError}`;
    const reported = new KvError(code, message + suffix, { cause: error });
    this.#onError?.(reported);
  }
}

/** @throws KvError INVALID_ARGUMENT */
function checkOptions(options: TlsOptions): void {
  for (const name of ['ca', 'cert', 'key'] as const) {
    if (options[name] !== undefined && options[`${name}File`] !== undefined)
      throw new KvError('INVALID_ARGUMENT', `tls: set either ${name} or ${name}File, not both`);
  }
  const has = (name: 'cert' | 'key'): boolean => (options[name] ?? options[`${name}File`]) !== undefined;
  if (has('cert') !== has('key'))
    throw new KvError('INVALID_ARGUMENT', 'tls: a certificate and its key must be set together');
}

/** @throws KvError INVALID_ARGUMENT, or CONFIG_INVALID for invalid files. */
function contextOf(
  { ca, cert, key, caFile, certFile, keyFile }: TlsOptions,
  earlier?: TlsMaterial,
): DialContext {
  const material = readTlsFiles({ caFile, certFile, keyFile }, earlier);
  try {
    const secureContext = createSecureContext({
      ...material.options,
      ...(ca && { ca: withAnchors(pemOf(ca)) }),
      ...(cert && { cert: pemOf(cert) }),
      ...(key && { key: pemOf(key) }),
    });
    return { material, secureContext };
  } catch (cause) {
    throw new KvError('INVALID_ARGUMENT', `tls: cannot load the certificates: ${messageOf(cause)}`);
  }
}

function withAnchors(ca: string): string[] {
  const blocks = pemBlocks(ca).filter(({ label }) => label === 'CERTIFICATE');
  return [...intermediateAnchors(blocks.map(({ der }) => new X509Certificate(der))), ca];
}

function checkRevocation(
  { revocations, crlFile }: TlsMaterial,
  chain: DetailedPeerCertificate,
): KvError | undefined {
  if (!revocations.includesAnyOf(chain)) return undefined;
  return new KvError(
    'AUTH_FAILED',
    `the node's certificate is revoked in ${crlFile}: issue a new one for it`,
    { details: { reason: 'certificate' } },
  );
}

const pemOf = (inlinePem: string | Uint8Array): string =>
  typeof inlinePem === 'string' ? inlinePem : Buffer.from(inlinePem).toString();

/** OpenSSL errors that indicate a peer that does not use TLS. */
const NO_TLS = /WRONG_VERSION_NUMBER|PACKET_LENGTH_TOO_LONG|HTTP_REQUEST/;
const NOT_TRUSTED = /^(CERT_|CRL_|SELF_SIGNED|DEPTH_ZERO|UNABLE_TO_|INVALID_CA|INVALID_PURPOSE|PATH_LENGTH)/;

/** @param isSecured Whether the client had completed its side of the handshake. */
function tlsFailure(cause: Error, isSecured: boolean): KvError {
  if (cause instanceof KvError) return cause;
  const code = 'code' in cause && typeof cause.code === 'string' ? cause.code : '';
  // For a failed write, the OpenSSL reason appears only in the message.
  const reason = `${code} ${cause.message}`.toUpperCase().replaceAll(' ', '_');
  if (code === 'ERR_TLS_CERT_ALTNAME_INVALID')
    return new KvError(
      'AUTH_FAILED',
      `the node's certificate does not match the host name: ${cause.message}; set tls.serverName to verify a different name`,
      { cause, details: { reason: 'certificate' } },
    );
  if (NOT_TRUSTED.test(code))
    return new KvError(
      'AUTH_FAILED',
      `the node's certificate is not trusted (${code}): pass its CA certificate as ${spelled('ca or caFile', '--cacert')}`,
      { cause, details: { reason: 'certificate' } },
    );
  if (reason.includes('CERTIFICATE_REQUIRED'))
    return new KvError('AUTH_FAILED', 'the node requires a client certificate: set cert and key', {
      cause,
      details: { reason: 'certificate' },
    });
  if (reason.includes('ALERT_PROTOCOL_VERSION'))
    return new KvError('UNSUPPORTED', 'the server does not support TLS 1.3', { cause });
  const [alert] = /ALERT_[A-Z_]+/.exec(reason) ?? [];
  if (alert !== undefined)
    return new KvError('AUTH_FAILED', `the node rejected the client certificate (${alert})`, {
      cause,
      details: { reason: 'certificate' },
    });
  if (NO_TLS.test(reason))
    return new KvError(
      'UNSUPPORTED',
      `the server does not use TLS: connect without ${spelled('tls', '--cacert')} or https://`,
      { cause },
    );
  return isSecured ? closedAfterHandshake(cause) : new KvError('UNAVAILABLE', messageOf(cause), { cause });
}

/** The cause is ambiguous: the node may be shutting down, or may have rejected the client certificate. */
function closedAfterHandshake(cause?: Error): KvError {
  return new KvError(
    'UNAVAILABLE',
    "the node closed the connection right after the TLS handshake: it may have rejected the client certificate; check the node's log",
    { cause },
  );
}
