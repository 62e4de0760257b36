/**
 * Issues and parses certificate revocation lists (X.509 v2 CRLs).
 *
 * Invariants:
 * - A CRL lists only certificates of its own CA, each once.
 * - A new CRL keeps all entries of its predecessor.
 * - By default a CRL is valid as long as its CA, because verifiers reject every certificate once the CRL
 *   expires.
 */
import { verify, X509Certificate } from 'node:crypto';
import { KvError } from '../../foundation/errors.ts';
import { BACKDATED_MS, type CertificateAndKey, expiryTimeMs, issuerOf } from './authority.ts';
import {
  childElements,
  contextTag,
  corruptDerError,
  type Element,
  element,
  elementsOf,
  integer,
  parseTime,
  sequence,
  TAG,
  time,
} from './der.ts';
import { pemBlocks, pemOf } from './pem.ts';
import {
  authorityKeyIdentifier,
  extension,
  fieldsOf,
  findExtension,
  OID,
  SIGNATURE_ALGORITHM,
  signDer,
} from './x509.ts';

export const CRL_PEM_LABEL = 'X509 CRL';
/** The name of an authority's list, in the folder of its certificate. */
export const CRL_FILE_NAME = 'revoked.pem';

interface RevocationOptions {
  readonly days?: number | undefined;
  /** The current Unix time in milliseconds. */
  readonly nowMs: number;
  /** The previous CRL in PEM. Its entries stay revoked. */
  readonly earlier?: string | undefined;
}

/** @throws KvError INVALID_ARGUMENT if a certificate or the previous CRL belongs to a different CA */
export function issueRevocationList(
  authority: CertificateAndKey,
  revokedCertificatePems: readonly string[],
  { days, nowMs, earlier }: RevocationOptions,
): string {
  const issuer = issuerOf(authority);
  const entries = earlier === undefined ? new Map<string, Buffer>() : entriesOf(earlier, issuer.certificate);
  for (const pem of revokedCertificatePems) {
    const certificate = new X509Certificate(pem);
    if (certificate.raw.equals(issuer.certificate.raw))
      throw new KvError(
        'INVALID_ARGUMENT',
        'a CA cannot revoke itself: create a new CA and remove this one from the trusted CA file',
      );
    if (!certificate.checkIssued(issuer.certificate) || !certificate.verify(issuer.certificate.publicKey))
      throw new KvError(
        'INVALID_ARGUMENT',
        `cannot revoke the certificate of ${JSON.stringify(certificate.subject)}: it was not issued by this CA`,
      );
    const serial = fieldsOf(certificate.raw).serial.whole;
    const key = serial.toString('hex');
    if (!entries.has(key)) entries.set(key, sequence(serial, time(nowMs)));
  }
  const extensions = sequence(
    authorityKeyIdentifier(issuer.keyIdentifier),
    // CRL numbers must increase, so use the timestamp.
    extension(OID.crlNumber, false, integer(BigInt(Math.trunc(nowMs)))),
  );
  const content = sequence(
    integer(1n),
    SIGNATURE_ALGORITHM,
    issuer.name,
    time(nowMs - BACKDATED_MS),
    time(days === undefined ? issuer.untilMs : expiryTimeMs(nowMs, days)),
    // Omit the field if nothing is revoked, because X.509 forbids an empty list.
    ...(entries.size === 0 ? [] : [sequence(...entries.values())]),
    element(contextTag(0, true), extensions),
  );
  return pemOf(CRL_PEM_LABEL, signDer(content, issuer.key));
}

/**
 * Verifies a CRL's signature and returns its entries keyed by serial number.
 * @throws KvError
 */
function entriesOf(pem: string, authority: X509Certificate): Map<string, Buffer> {
  const block = pemBlocks(pem).find(({ label }) => label === CRL_PEM_LABEL);
  if (block === undefined) throw corruptDerError();
  const [content, , signature] = childElements(block.der);
  if (content === undefined || signature === undefined) throw corruptDerError();
  if (!verify('sha256', content.whole, authority.publicKey, signature.content.subarray(1)))
    throw new KvError('INVALID_ARGUMENT', 'the existing revocation list was not signed by this CA');
  return new Map(
    parseCrlFields(block.der).entries.map(({ content, whole }) => [
      elementsOf(content)[0]!.whole.toString('hex'),
      whole,
    ]),
  );
}

interface IssuerId {
  /** The DER-encoded distinguished name. */
  readonly name: Buffer;
  /** Distinguishes authorities of the same name. Optional in certificates and lists. */
  readonly keyId: Buffer | undefined;
}

export const isSameIssuer = (a: IssuerId, b: IssuerId): boolean =>
  a.name.equals(b.name) && (a.keyId === undefined || b.keyId === undefined || a.keyId.equals(b.keyId));

/**
 * Returns what a revocation list identifies a DER-encoded certificate by.
 * @throws KvError CORRUPT
 */
export function issuedBy(certificate: Uint8Array): { readonly issuer: IssuerId; readonly serial: string } {
  const { issuer, serial, extensions } = fieldsOf(certificate);
  return { issuer: issuerId(issuer, extensions), serial: serialText(serial) };
}

function issuerId(name: Element, extensions: readonly Element[]): IssuerId {
  const identifier = findExtension(extensions, OID.authorityKeyIdentifier);
  const keyId = identifier && childElements(identifier).find(({ tag }) => tag === contextTag(0, false));
  return { name: name.whole, keyId: keyId?.content };
}

const serialText = ({ content }: Element): string =>
  content
    .toString('hex')
    .toUpperCase()
    .replace(/^00(?=.)/, '');

export interface RevocationList {
  readonly issuer: IssuerId;
  readonly fromMs: number;
  /** The CRL's nextUpdate time, or undefined if it has none. */
  readonly untilMs: number | undefined;
  /** The revoked serial numbers, in the hexadecimal format of `X509Certificate.serialNumber`. */
  readonly serials: readonly string[];
}

/**
 * Parses a DER-encoded CRL without verifying its signature.
 * @throws KvError CORRUPT
 */
export function readRevocationList(list: Uint8Array): RevocationList {
  const { issuer, times, entries } = parseCrlFields(list);
  const [from, until] = times.map(parseTime);
  if (from === undefined) throw corruptDerError();
  const serials = entries.map(({ content }) => serialText(elementsOf(content)[0]!));
  return { issuer, fromMs: from, untilMs: until, serials };
}

/**
 * Extracts a CRL's issuer, times and entries. The entries are the only SEQUENCE after the times, and it is
 * absent if there are none.
 */
function parseCrlFields(list: Uint8Array): { issuer: IssuerId; times: Element[]; entries: Element[] } {
  const fields = elementsOf(childElements(list)[0]?.content ?? Buffer.of());
  const isTime = ({ tag }: Element): boolean => tag === TAG.UTC_TIME || tag === TAG.GENERALIZED_TIME;
  const revoked = fields.slice(fields.findLastIndex(isTime) + 1).find(({ tag }) => tag === TAG.SEQUENCE);
  const entries = revoked === undefined ? [] : elementsOf(revoked.content);
  if (entries.some(({ content }) => elementsOf(content).length === 0)) throw corruptDerError();
  const name = fields[fields.findIndex(isTime) - 1];
  if (name === undefined) throw corruptDerError();
  const extensions = fields.find(({ tag }) => tag === contextTag(0, true));
  const issuer = issuerId(name, extensions === undefined ? [] : childElements(extensions.content));
  return { issuer, times: fields.filter(isTime), entries };
}
