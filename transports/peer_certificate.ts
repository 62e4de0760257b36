/**
 * Checks that a certificate belongs to the node that presents it. Each side of a connection checks the other.
 *
 * A certificate's URI names the cluster and optionally the node: `kvorum://CLUSTER` or `kvorum://CLUSTER/ID`.
 * A certificate without a node ID must match one of the node's registered hosts.
 *
 * Invariant: a rejection names the node, the presented certificate and the expected one. The other side logs
 * the same message.
 */
import type { X509Certificate } from 'node:crypto';
import { isIP } from 'node:net';
import { isTcpEndpoint, parseAddress } from '../src/foundation/streams/address.ts';
import { type CertificateNames, namesOf } from '../src/security/certificates/names.ts';
import { USAGE } from '../src/security/certificates/x509.ts';
import type { PeerClaim } from './connector.ts';
import type { Refusal } from './peer_handshake.ts';
import { FIRST_PROBE_ID } from './peer_handshake.ts';

export interface PeerCertificateRules {
  /** The cluster name that a certificate's `kvorum://` URI must have, if there is one. */
  readonly cluster: string;
  readonly allowedCn?: string | undefined;
  readonly allowedHostname?: string | undefined;
}

interface PresentedCertificate {
  /** Undefined if the peer presented no certificate. */
  readonly certificate: X509Certificate | undefined;
  /** The TLS verification error code. Undefined if the certificate is valid and from a trusted CA. */
  readonly invalid: string | undefined;
}

const SCHEME = 'kvorum:';
/** Maximum length of peer-controlled certificate text quoted in a rejection. */
const MAX_QUOTED_LENGTH = 120;
const CONTROL = /\p{Cc}/gu;

const REASONS: Readonly<Record<string, string>> = {
  CERT_REVOKED: 'which is revoked',
  CERT_HAS_EXPIRED: 'which has expired',
  CERT_NOT_YET_VALID: 'which is not valid yet: compare the clocks of both machines',
  CRL_HAS_EXPIRED: 'but the revocation list of its CA has expired',
  UNABLE_TO_GET_CRL: 'but there is no revocation list for its CA',
  INVALID_PURPOSE: 'which does not allow both serverAuth and clientAuth',
};
const UNTRUSTED =
  /^(SELF_SIGNED_CERT_IN_CHAIN|DEPTH_ZERO_SELF_SIGNED_CERT|UNABLE_TO_GET_ISSUER_CERT(_LOCALLY)?|UNABLE_TO_VERIFY_LEAF_SIGNATURE|CERT_SIGNATURE_FAILURE)$/;

/** Returns a rejection if the certificate does not belong to the claimed node, otherwise undefined. */
export function checkPeerCertificate(
  { certificate, invalid }: PresentedCertificate,
  claim: PeerClaim,
  rules: PeerCertificateRules,
): Refusal | undefined {
  const isProbe = claim.id >= FIRST_PROBE_ID;
  const node = isProbe ? 'a joining node' : `node ${claim.id}`;
  const refusal = (problem: string): Refusal => ({
    code: 'UNAUTHENTICATED',
    message: `${node} presented ${problem}`,
  });
  if (certificate === undefined)
    return refusal(`no certificate; a certificate for cluster ${rules.cluster} is required`);
  const names = namesOf(certificate.raw);
  const description = `the certificate of ${sanitize(names.commonName ?? '(no common name)')}`;
  if (invalid !== undefined) {
    const untrusted = 'issued by a CA that the other node does not trust';
    return refusal(`${description}, ${UNTRUSTED.test(invalid) ? untrusted : (REASONS[invalid] ?? invalid)}`);
  }
  const requirement = unmetRequirement(names, certificate, claim, rules, isProbe);
  if (requirement === undefined) return undefined;
  const altNames = [...names.uris, ...names.hosts].join(', ');
  return refusal(`${description} for ${sanitize(altNames || 'no name')}; it should be ${requirement}`);
}

/** Describes the first requirement that the certificate fails, or returns undefined if it meets all. */
function unmetRequirement(
  names: CertificateNames,
  certificate: X509Certificate,
  { id, places }: PeerClaim,
  { cluster, allowedCn, allowedHostname }: PeerCertificateRules,
  isProbe: boolean,
): string | undefined {
  if (allowedCn !== undefined && names.commonName !== allowedCn)
    return `for the common name ${allowedCn} (peerTls.allowedCn)`;
  if (allowedHostname !== undefined && !matchesHost(certificate, allowedHostname))
    return `for the host ${allowedHostname} (peerTls.allowedHostname)`;
  const uris = names.uris.filter((uri) => uri.toLowerCase().startsWith(SCHEME));
  // The same CA issues user certificates. They allow only client authentication and name no cluster or host.
  const isUserCertificate = certificate.keyUsage?.includes(USAGE.serverAuth) === false;
  if (isUserCertificate || (uris.length === 0 && names.hosts.length === 0))
    return 'a node certificate that names its cluster or hosts and allows serverAuth and clientAuth';
  const clusterUri = `kvorum://${cluster}`;
  const matchesCluster = uris.some((uri) => uri === clusterUri || uri.startsWith(`${clusterUri}/`));
  if (uris.length > 0 && !matchesCluster) return `for ${isProbe ? clusterUri : `${clusterUri}/${id}`}`;
  // A probing node has no ID yet. Its ID is checked after it joins.
  if (isProbe || uris.includes(`${clusterUri}/${id}`)) return undefined;
  if (uris.length > 0 && !uris.includes(clusterUri)) return `for ${clusterUri}/${id}`;
  const hosts = places.filter(isTcpEndpoint).map((endpoint) => parseAddress(endpoint).host);
  if (hosts.length === 0 || hosts.some((host) => matchesHost(certificate, host))) return undefined;
  return `for ${clusterUri}/${id}, or for the node's registered host ${hosts.join(' or ')}`;
}

function matchesHost(certificate: X509Certificate, host: string): boolean {
  const name = host.replace(/\.$/, '');
  // Match only subject alternative names. The common name is just a display name.
  const found =
    isIP(name) === 0 ? certificate.checkHost(name, { subject: 'never' }) : certificate.checkIP(name);
  return found !== undefined;
}

const sanitize = (text: string): string => {
  const clean = text.replace(CONTROL, '?');
  return clean.length > MAX_QUOTED_LENGTH ? `${clean.slice(0, MAX_QUOTED_LENGTH)}...` : clean;
};
