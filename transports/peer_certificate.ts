/**
 * Whether a certificate is that of the node which shows it. Both ends of a connection ask this, each about the other.
 *
 * A certificate names its cluster and maybe its node, `kvorum://CLUSTER/ID` or `kvorum://CLUSTER`. One without an id, or without such a URI, must be for a host at which the node is on record.
 *
 * Invariant: a refusal names the node, the certificate that it showed and the one that it should have shown. The other end logs the same words.
 */
import type { X509Certificate } from 'node:crypto';
import { isIP } from 'node:net';
import { type CertificateNames, namesOf } from '../src/certificates/names.ts';
import { OID } from '../src/certificates/object_ids.ts';
import { natsNameOf, parseAddress } from '../src/foundation/address.ts';
import type { Refusal } from './peer_handshake.ts';
import { FIRST_PROBE_ID } from './probe.ts';
import type { PeerClaim } from './way.ts';

export interface PeerCertificateRules {
  /** The cluster that certificates must name, where they name one. */
  readonly cluster: string;
  readonly allowedCn?: string | undefined;
  readonly allowedHostname?: string | undefined;
}

export interface ShownCertificate {
  /** undefined: the other end showed none. */
  readonly certificate: X509Certificate | undefined;
  /** The code with which TLS refuses it; undefined: it comes from a trusted authority, and is valid. */
  readonly invalid: string | undefined;
}

const SCHEME = 'kvorum:';
/** Longest part of a refusal that the other end's certificate decides. */
const MAX_SHOWN_LENGTH = 120;
const CONTROL = /\p{Cc}/gu;

const REASONS: Readonly<Record<string, string>> = {
  CERT_REVOKED: 'which is revoked',
  CERT_HAS_EXPIRED: 'which has expired',
  CERT_NOT_YET_VALID: 'which is not valid yet: compare the clocks of both machines',
  CRL_HAS_EXPIRED: 'but the revocation list of its authority has expired',
  UNABLE_TO_GET_CRL: 'but there is no revocation list of its authority',
  INVALID_PURPOSE: 'which is not for both ends of a connection (serverAuth and clientAuth)',
};
const UNTRUSTED =
  /^(SELF_SIGNED_CERT_IN_CHAIN|DEPTH_ZERO_SELF_SIGNED_CERT|UNABLE_TO_GET_ISSUER_CERT(_LOCALLY)?|UNABLE_TO_VERIFY_LEAF_SIGNATURE|CERT_SIGNATURE_FAILURE)$/;

/** Why the certificate is not that of the claimed node; undefined: it is. */
export function certificateObjection(
  { certificate, invalid }: ShownCertificate,
  claim: PeerClaim,
  rules: PeerCertificateRules,
): Refusal | undefined {
  const isProbe = claim.id >= FIRST_PROBE_ID;
  const node = isProbe ? 'a node that is to join' : `node ${claim.id}`;
  const refusal = (problem: string): Refusal => ({
    code: 'UNAUTHENTICATED',
    message: `${node} showed ${problem}`,
  });
  if (certificate === undefined)
    return refusal(`no certificate; it should be one of the cluster ${rules.cluster}`);
  const names = namesOf(certificate.raw);
  const shown = `the certificate of ${clipped(names.commonName ?? 'nobody')}`;
  if (invalid !== undefined) {
    const untrusted = 'from an authority that is not in the trusted file of the other node';
    return refusal(`${shown}, ${UNTRUSTED.test(invalid) ? untrusted : (REASONS[invalid] ?? invalid)}`);
  }
  const wanted = expected(names, certificate, claim, rules, isProbe);
  if (wanted === undefined) return undefined;
  const holds = [...names.uris, ...names.hosts].join(', ');
  return refusal(`${shown} for ${clipped(holds || 'no name')}; it should be ${wanted}`);
}

/** What the certificate should be and is not; undefined: nothing is missing. */
function expected(
  names: CertificateNames,
  certificate: X509Certificate,
  { id, places }: PeerClaim,
  { cluster, allowedCn, allowedHostname }: PeerCertificateRules,
  isProbe: boolean,
): string | undefined {
  if (allowedCn !== undefined && names.commonName !== allowedCn)
    return `for the common name ${allowedCn} (peerTls.allowedCn)`;
  if (allowedHostname !== undefined && !isFor(certificate, allowedHostname))
    return `for the host ${allowedHostname} (peerTls.allowedHostname)`;
  const uris = names.uris.filter((uri) => uri.toLowerCase().startsWith(SCHEME));
  // Users have certificates of the same authority. They are for clients alone, and name neither a cluster nor a host.
  const isOfUser = certificate.keyUsage?.includes(OID.serverAuth) === false;
  if (isOfUser || (uris.length === 0 && names.hosts.length === 0))
    return 'for a node: with its cluster or its hosts, and for both ends of a connection';
  const own = `kvorum://${cluster}`;
  const isOfCluster = uris.some((uri) => uri === own || uri.startsWith(`${own}/`));
  if (uris.length > 0 && !isOfCluster) return `for ${isProbe ? own : `${own}/${id}`}`;
  // Its id is known once it has joined, and then judged.
  if (isProbe || uris.includes(`${own}/${id}`)) return undefined;
  if (uris.length > 0 && !uris.includes(own)) return `for ${own}/${id}`;
  const hosts = places
    .filter((place) => natsNameOf(place) === undefined)
    .map((place) => parseAddress(place).host);
  if (hosts.length === 0 || hosts.some((host) => isFor(certificate, host))) return undefined;
  return `for ${own}/${id}, or for ${hosts.join(' or ')}, where the node is on record`;
}

function isFor(certificate: X509Certificate, host: string): boolean {
  const name = host.replace(/\.$/, '');
  // The common name is a name for people.
  const found =
    isIP(name) === 0 ? certificate.checkHost(name, { subject: 'never' }) : certificate.checkIP(name);
  return found !== undefined;
}

const clipped = (text: string): string => {
  const clean = text.replace(CONTROL, '?');
  return clean.length > MAX_SHOWN_LENGTH ? `${clean.slice(0, MAX_SHOWN_LENGTH)}...` : clean;
};
