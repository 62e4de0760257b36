/** Peer TLS fixtures for the transport tests. */
import { type Logger, silentLogger } from '../../../src/foundation/observability/logger.ts';
import { realPorts } from '../../../src/foundation/real_ports.ts';
import { TlsCredentials } from '../../../src/security/tls/tls_credentials.ts';
import type { PeerCertificateRules } from '../../../transports/peer_certificate.ts';
import { TlsSockets } from '../../../transports/tls_sockets.ts';
import type { CertificateFiles } from '../../support/certificates.ts';

export interface TlsNodeOptions extends Partial<PeerCertificateRules> {
  /** The path of the trusted CA file. */
  readonly ca: string;
  readonly crl?: string;
  readonly allowsPlain?: boolean;
  readonly logger?: Logger;
}

const openCredentials = new Set<TlsCredentials>();

export function credentialsOf(files: CertificateFiles, { ca, crl, logger }: TlsNodeOptions): TlsCredentials {
  const credentials = new TlsCredentials({
    files: { certFile: files.certificate, keyFile: files.key, caFile: ca, crlFile: crl },
    ports: realPorts(),
    logger: logger ?? silentLogger,
  });
  openCredentials.add(credentials);
  return credentials;
}

export function tlsSockets(files: CertificateFiles, options: TlsNodeOptions): TlsSockets {
  const { cluster = 'main', allowsPlain = false, allowedCn, allowedHostname } = options;
  return new TlsSockets({
    credentials: credentialsOf(files, options),
    rules: { cluster, allowedCn, allowedHostname },
    allowsPlain,
    ports: realPorts(),
  });
}

/** Closes all credentials that the tests opened. Call it from `test.after`. */
export function closeCredentials(): void {
  for (const credentials of openCredentials) credentials.close();
}
