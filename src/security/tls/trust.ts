/**
 * Decides which certificates are trust anchors and which are revoked, where node:tls alone does not.
 *
 * Invariants:
 * - An authority whose issuer is not trusted too is an anchor, as it is for Go and curl.
 * - OpenSSL enforces revocation lists only in a handshake, and needs one for every link up to a root. So open
 *   connections, chains that end at an intermediate, and optional lists are checked here.
 * - The lists are the operator's files, like the authorities, so their signatures are not verified here.
 */
import { X509Certificate } from 'node:crypto';
import type { DetailedPeerCertificate, TLSSocket } from 'node:tls';
import { pemOf } from '../certificates/pem.ts';
import { isSameIssuer, issuedBy, type RevocationList } from '../certificates/revocation_list.ts';

/**
 * OpenSSL's trust settings, which follow the certificate in a TRUSTED CERTIFICATE block:
 * SEQUENCE { SEQUENCE { serverAuth, clientAuth } }.
 */
const TRUSTED_USES = Buffer.from('3016301406082b0601050507030106082b06010505070302', 'hex');

const isIssuedBy = (certificate: X509Certificate, issuer: X509Certificate): boolean =>
  certificate.checkIssued(issuer) && certificate.verify(issuer.publicKey);

/**
 * Returns the intermediate authorities whose issuer is not in `trusted`, marked as anchors for the `ca`
 * option. `allowPartialTrustChain` cannot do this, because a tls.Server drops that option.
 */
export function intermediateAnchors(trusted: readonly X509Certificate[]): string[] {
  return trusted
    .filter((one) => one.ca && !one.checkIssued(one) && !trusted.some((other) => isIssuedBy(one, other)))
    .map(({ raw }) => pemOf('TRUSTED CERTIFICATE', Buffer.concat([raw, TRUSTED_USES])));
}

export class Revocations {
  readonly #lists: readonly RevocationList[];
  readonly #serials: readonly ReadonlySet<string>[];
  readonly #trusted: readonly X509Certificate[] | undefined;

  /** @param trusted If given, every certificate below one of these needs a current list of its issuer. */
  constructor(lists: readonly RevocationList[], trusted?: readonly X509Certificate[]) {
    this.#lists = lists;
    this.#serials = lists.map(({ serials }) => new Set(serials));
    this.#trusted = trusted;
  }

  get count(): number {
    return this.#serials.reduce((sum, { size }) => sum + size, 0);
  }

  /** A certificate that is not valid DER, which OpenSSL may accept, counts as revoked. */
  includes(certificate: Uint8Array): boolean {
    if (this.count === 0) return false;
    try {
      const { issuer, serial } = issuedBy(certificate);
      return this.#lists.some(
        (list, i) => this.#serials[i]!.has(serial) && isSameIssuer(list.issuer, issuer),
      );
    } catch {
      return true;
    }
  }

  includesPeerOf(socket: TLSSocket): boolean {
    return this.count > 0 && this.includesAnyOf(socket.getPeerCertificate(true));
  }

  includesAnyOf(chain: DetailedPeerCertificate): boolean {
    return linksOf(chain).some((link) => this.includes(link));
  }

  /**
   * Returns why the peer's certificate is invalid, as an OpenSSL error code.
   * REQUIRES: `getPeerX509Certificate`, which consumes the chain, has not been called.
   */
  problemOf(socket: TLSSocket, nowMs: number): string | undefined {
    if (!socket.authorized) return String(socket.authorizationError);
    if (this.includesPeerOf(socket)) return 'CERT_REVOKED';
    try {
      return (
        this.#trusted && this.#listProblem(linksOf(socket.getPeerCertificate(true)), this.#trusted, nowMs)
      );
    } catch {
      // OpenSSL accepts some encodings that are not DER.
      return 'CERT_REJECTED';
    }
  }

  #listProblem(links: Buffer[], trusted: readonly X509Certificate[], nowMs: number): string | undefined {
    const chain = links.map((link) => new X509Certificate(link));
    for (const [i, certificate] of chain.entries()) {
      if (trusted.some(({ raw }) => raw.equals(certificate.raw))) return undefined;
      // Node.js links what the peer sent by name, so this may not be the chain that OpenSSL verified.
      if (i + 1 === chain.length || !isIssuedBy(certificate, chain[i + 1]!)) break;
      const { issuer } = issuedBy(certificate.raw);
      const lists = this.#lists.filter((list) => isSameIssuer(list.issuer, issuer));
      if (lists.length === 0) return 'UNABLE_TO_GET_CRL';
      if (lists.every(({ untilMs = Number.POSITIVE_INFINITY }) => untilMs < nowMs)) return 'CRL_HAS_EXPIRED';
    }
    return 'UNABLE_TO_GET_ISSUER_CERT';
  }
}

function linksOf(chain: DetailedPeerCertificate): Buffer[] {
  const links = new Set<DetailedPeerCertificate>();
  // A root is its own issuer, and a peer without a certificate is an empty object.
  for (let link = chain; link?.raw !== undefined && !links.has(link); link = link.issuerCertificate)
    links.add(link);
  return [...links].map(({ raw }) => raw);
}
