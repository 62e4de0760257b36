/**
 * TLS for the client ports, configured by the `tls` section.
 *
 * Invariant: settings that would leave a port less protected than they suggest are rejected.
 */
import type { Socket } from 'node:net';
import { TLSSocket } from 'node:tls';
import { ConnectionGate } from '../../api/admission/connection_gate.ts';
import { sendRefusal } from '../../api/admission/refusal.ts';
import { RejectionLog } from '../../api/admission/rejection_log.ts';
import { encodeRefusal } from '../../api/http/http_refusal.ts';
import { KvError } from '../../foundation/errors.ts';
import { ChurnMap } from '../../foundation/maps/churn_map.ts';
import type { Logger } from '../../foundation/observability/logger.ts';
import type { Ports } from '../../foundation/ports.ts';
import type { Config } from '../../foundation/settings/config.ts';
import type { Listen } from '../../foundation/streams/byte_stream.ts';
import { listenTcp } from '../../foundation/streams/net_streams.ts';
import {
  type CertificateCheck,
  type ClientCertificates,
  checkClientCertificate,
  TlsAcceptor,
} from '../../security/tls/tls_acceptor.ts';
import { TlsCredentials } from '../../security/tls/tls_credentials.ts';

const HANDSHAKE_TIMEOUT_MS = 5_000;
/** The ALPN protocols. gRPC clients require h2; native clients request none. */
const ALPN_PROTOCOLS = ['h2', 'http/1.1'];

interface ClientTlsMode {
  readonly mode: 'off' | 'both' | 'require';
  readonly clientCertificates: ClientCertificates;
}

/**
 * Resolves the defaults that depend on other settings, and validates the combination.
 * @throws KvError CONFIG_INVALID
 */
export function clientTlsMode(tls: Config['tls']): ClientTlsMode {
  const { certFile, keyFile, trustedCaFile, crlFile } = tls;
  const hasCertificate = certFile !== undefined || keyFile !== undefined;
  const mode = tls.mode ?? (hasCertificate ? 'require' : 'off');
  const clientCertificates = tls.clientCertAuth ?? (trustedCaFile === undefined ? 'no' : 'yes');
  const configError = (problem: string, setting: string): KvError =>
    new KvError('CONFIG_INVALID', `wrong configuration: ${problem}`, { details: { setting } });
  if (mode !== 'off' && !hasCertificate)
    throw configError(`tls.mode is ${mode}, which needs tls.certFile and tls.keyFile`, 'tls.mode');
  // Without TLS, client certificates would silently never be requested.
  if (tls.mode === undefined && mode === 'off' && clientCertificates !== 'no')
    throw configError(
      'client certificates are verified over TLS only: set tls.certFile and tls.keyFile',
      tls.clientCertAuth === undefined ? 'tls.trustedCaFile' : 'tls.clientCertAuth',
    );
  // Without an explicit CA, any public CA could issue a certificate in any user's name.
  if (mode !== 'off' && clientCertificates !== 'no' && trustedCaFile === undefined)
    throw configError(
      `tls.clientCertAuth is ${clientCertificates}, which needs tls.trustedCaFile`,
      'tls.clientCertAuth',
    );
  if (mode !== 'off' && crlFile !== undefined && clientCertificates === 'no')
    throw configError('tls.crlFile is set, but client certificates are not requested', 'tls.crlFile');
  return { mode, clientCertificates };
}

/** `name` is what the certificate claims, which nobody may have verified. */
export type OnRefusedCertificate = (name: string, address: string | undefined, reason: string) => void;

export interface ClientTls {
  /** Listens on TCP. Accepts TLS connections and, if allowed, plaintext ones. */
  readonly listen: Listen;
  /** Undefined if TLS is off. */
  readonly credentials: TlsCredentials | undefined;
  /** Counts and logs client rejections. Shared by all components that reject clients. */
  readonly rejections: RejectionLog;
  /** Calls `listener` after each change of certificates, authorities or revocation lists. */
  onChange(listener: () => void): void;
  /** Sets the listener for certificates that are refused, or revoked while in use. */
  onRefused(listener: OnRefusedCertificate): void;
  close(): void;
}

/** @throws KvError CONFIG_INVALID */
export function openClientTls(config: Config, ports: Ports, logger: Logger): ClientTls {
  const { mode, clientCertificates } = clientTlsMode(config.tls);
  const rejections = new RejectionLog(ports, (message, details) => logger.warn(message, details));
  if (mode === 'off')
    return {
      rejections,
      listen: listenTcp,
      credentials: undefined,
      onChange: () => undefined,
      onRefused: () => undefined,
      close: () => undefined,
    };
  const { certFile, keyFile, trustedCaFile: caFile, crlFile } = config.tls;
  const credentials = new TlsCredentials({ files: { certFile, keyFile, caFile, crlFile }, ports, logger });
  const addresses = new ChurnMap<string, number>();
  const authenticated = new Set<TLSSocket>();
  let onRefused: OnRefusedCertificate | undefined;
  const recordRefusal = ({ remoteAddress }: Socket, { name, refusal }: CertificateCheck): void => {
    if (refusal === undefined) return;
    // The log has one line a minute for each summary, so other refusals must not hide a revoked client.
    const isRevoked = refusal.details['reason'] === 'certificateRevoked';
    const summary = isRevoked ? 'its certificate was revoked' : 'its connection is not secure enough';
    rejections.record('tls', summary, remoteAddress, refusal.message);
    if (name !== undefined) onRefused?.(name, remoteAddress, refusal.message);
  };
  // The listeners ask clients to reconnect, which a revoked one need not do.
  credentials.onChange(() => {
    for (const socket of authenticated) {
      if (!credentials.material.revocations.includesPeerOf(socket)) continue;
      recordRefusal(socket, checkClientCertificate(socket, clientCertificates, 'CERT_REVOKED'));
      socket.destroy();
    }
  });
  const checkCertificate = (socket: TLSSocket): CertificateCheck => {
    const invalid = credentials.material.revocations.problemOf(socket, ports.clock.wallMs());
    if (invalid === undefined) {
      authenticated.add(socket);
      socket.on('close', () => authenticated.delete(socket));
    }
    return checkClientCertificate(socket, clientCertificates, invalid);
  };
  return {
    rejections,
    credentials,
    onChange: (listener) => void credentials.onChange(listener),
    onRefused(listener) {
      onRefused = listener;
    },
    close: () => credentials.close(),
    async listen(address, events) {
      const silent = new ConnectionGate({
        ports,
        config: config.server,
        addresses,
        rejections,
        isSilent: true,
      });
      const acceptor = new TlsAcceptor({
        credentials,
        clientCertificates: clientCertificates === 'no' ? 'no' : 'judged',
        // Accept plaintext even if TLS is required, so that the client receives the reason for its rejection.
        acceptsPlain: true,
        handshakeTimeoutMs: HANDSHAKE_TIMEOUT_MS,
        protocols: ALPN_PROTOCOLS,
        accept(stream, rawStream) {
          const { name, refusal } =
            stream instanceof TLSSocket ? checkCertificate(stream) : checkPlaintext(mode);
          if (refusal === undefined) {
            silent.leave(rawStream);
            events.accept(Object.assign(stream, { certificateName: name }));
            return;
          }
          recordRefusal(stream, { name, refusal });
          // It stays in the gate, which closes it in time.
          stream.on('error', () => stream.destroy());
          sendRefusal(stream, refusal, encodeRefusal);
        },
        onRejected: (reason, remote) => rejections.record('tls', 'its TLS handshake failed', remote, reason),
      });
      const accept = (stream: Parameters<typeof events.accept>[0]): void => {
        if (silent.admit(stream) !== undefined) acceptor.handleConnection(stream);
      };
      const listener = await listenTcp(address, { accept, failed: (error) => events.failed(error) });
      return {
        address: listener.address,
        async close() {
          const closed = listener.close();
          silent.close();
          await closed;
          acceptor.close();
        },
      };
    },
  };
}

function checkPlaintext(mode: ClientTlsMode['mode']): CertificateCheck {
  const refusal =
    mode === 'require'
      ? new KvError('UNSUPPORTED', 'the node accepts connections over TLS only: connect with tls or https://')
      : undefined;
  return { name: undefined, refusal };
}
