/** Parses certificate revocation lists (X.509 CRLs). */
import {
  childElements,
  contextTag,
  corruptDerError,
  type Element,
  elementsOf,
  parseTime,
  TAG,
} from './der.ts';
import { fieldsOf, findExtension, OID } from './x509.ts';

export const CRL_PEM_LABEL = 'X509 CRL';
/** The name of an authority's list, in the folder of its certificate. */
export const CRL_FILE_NAME = 'revoked.pem';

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
export function parseCrlFields(list: Uint8Array): { issuer: IssuerId; times: Element[]; entries: Element[] } {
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
