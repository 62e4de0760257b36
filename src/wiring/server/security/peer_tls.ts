/**
 * Mutual TLS between nodes, configured by the `peerTls` section.
 *
 * Invariant: both ends always present certificates. The operator must name a CA, because a public CA would
 * issue a certificate to anyone.
 */
import { checkPeerCertificate, type PeerCertificateRules } from '../../../../transports/peer_certificate.ts';
import type { SocketLayer } from '../../../../transports/tcp.ts';
import { TlsSockets } from '../../../../transports/tls_sockets.ts';
import { KvError } from '../../../foundation/errors.ts';
import type { Logger } from '../../../foundation/observability/logger.ts';
import type { Ports } from '../../../foundation/ports.ts';
import type { Config } from '../../../foundation/settings/config.ts';
import type { NodeId } from '../../../raft/types.ts';
import { TlsCredentials } from '../../../security/tls/tls_credentials.ts';

export interface PeerTls {
  /** Creates the TLS socket layer for one transport. */
  sockets(): SocketLayer;
  readonly credentials: TlsCredentials;
  /**
   * Logs an error if peers would reject this node's certificate. Checks now and after each certificate
   * change.
   */
  checkOwnCertificate(id: NodeId): void;
  close(): void;
}

/**
 * Returns undefined if peer TLS is off.
 * @throws KvError CONFIG_INVALID
 */
export function openPeerTls({ peerTls }: Config, ports: Ports, logger: Logger): PeerTls | undefined {
  const { certFile, keyFile, trustedCaFile: caFile, crlFile } = peerTls;
  const mode = peerTls.mode ?? (certFile === undefined && keyFile === undefined ? 'off' : 'require');
  if (mode === 'off') {
    if (
      peerTls.mode === undefined &&
      (caFile ?? crlFile ?? peerTls.allowedCn ?? peerTls.allowedHostname) !== undefined
    )
      throw missingSettingError(
        'certFile',
        'other settings of peerTls are there, which have no effect without it',
      );
    return undefined;
  }
  for (const name of ['certFile', 'keyFile', 'trustedCaFile'] as const)
    if (peerTls[name] === undefined) throw missingSettingError(name, `nodes need it for TLS between them`);
  const credentials = new TlsCredentials({ files: { certFile, keyFile, caFile, crlFile }, ports, logger });
  const rules: PeerCertificateRules = peerTls;
  return {
    sockets: () => new TlsSockets({ credentials, rules, allowsPlain: mode === 'both', ports }),
    credentials,
    checkOwnCertificate(id) {
      const check = (): void => {
        const { certificate, revocations } = credentials.material;
        const invalid = certificate && revocations.includes(certificate.raw) ? 'CERT_REVOKED' : undefined;
        const refusal = checkPeerCertificate({ certificate, invalid }, { id, places: [] }, rules);
        if (refusal !== undefined)
          logger.error(`other nodes will refuse this node: ${refusal.message}`, { certificate: certFile });
      };
      check();
      credentials.onChange(check);
    },
    close: () => credentials.close(),
  };
}

function missingSettingError(name: string, why: string): KvError {
  const setting = `peerTls.${name}`;
  return new KvError('CONFIG_INVALID', `wrong configuration: ${setting} is missing: ${why}`, {
    details: { setting },
  });
}
