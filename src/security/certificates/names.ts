/**
 * Encodes and parses a certificate's common name and subject alternative names (hosts and URIs).
 *
 * Invariant: names are parsed directly from DER. `X509Certificate.subjectAltName` joins them with commas, and
 * a name may itself contain a comma.
 */
import { isIP, isIPv4 } from 'node:net';
import { domainToASCII } from 'node:url';
import { KvError } from '../../foundation/errors.ts';
import {
  childElements,
  contextTag,
  type Element,
  element,
  elementsOf,
  objectId,
  sequence,
  TAG,
} from './der.ts';
import { extensionOf, fieldsOf, OID } from './x509.ts';

/** The limit set by X.509. */
const MAX_COMMON_NAME_LENGTH = 64;
const MAX_HOST_LENGTH = 253;
/** Rejects a numeric last label, which indicates a mistyped IPv4 address. */
const DNS_NAME = /^(?:\*\.)?(?:[a-z0-9_][a-z0-9_-]{0,62}\.)*(?!\d+$)[a-z0-9_][a-z0-9_-]{0,62}$/;
const ASCII = /^[ -~]*$/;
const URI = /^[a-z][a-z0-9+.-]*:[!-~]+$/i;
/** Control characters could make one name display as another. */
const CONTROL = /\p{Cc}/u;

const DNS_TAG = contextTag(2, false);
const URI_TAG = contextTag(6, false);
const IP_ADDRESS_TAG = contextTag(7, false);

export interface CertificateNames {
  /** Undefined unless the certificate has exactly one common name. */
  readonly commonName: string | undefined;
  /** DNS names and IP addresses. */
  readonly hosts: readonly string[];
  readonly uris: readonly string[];
}

/**
 * @param certificate The DER bytes (`X509Certificate.raw`).
 * @throws KvError CORRUPT
 */
export function namesOf(certificate: Uint8Array): CertificateNames {
  const extension = extensionOf(certificate, OID.subjectAltName);
  const names = extension === undefined ? [] : childElements(extension);
  const texts = (tag: number): string[] =>
    names.filter((name) => name.tag === tag).map(({ content }) => content.toString('latin1'));
  const addresses = names
    .filter(({ tag }) => tag === IP_ADDRESS_TAG)
    .map(({ content }) => addressText(content));
  return {
    commonName: commonNameOf(fieldsOf(certificate).subject),
    hosts: [...texts(DNS_TAG), ...addresses],
    uris: texts(URI_TAG),
  };
}

/**
 * Encodes a subject or issuer that consists only of a common name.
 * @throws KvError INVALID_ARGUMENT
 */
export function distinguishedName(commonName: string): Buffer {
  const { length } = [...commonName];
  if (length === 0 || length > MAX_COMMON_NAME_LENGTH || CONTROL.test(commonName))
    throw new KvError(
      'INVALID_ARGUMENT',
      `the name is ${JSON.stringify(commonName.slice(0, 200))}, allowed in certificates: 1 to ${MAX_COMMON_NAME_LENGTH} characters, no control characters`,
    );
  const text = element(TAG.UTF8_STRING, Buffer.from(commonName));
  return sequence(element(TAG.SET, sequence(objectId(OID.commonName), text)));
}

/**
 * Encodes the value of the subjectAltName extension.
 * @throws KvError INVALID_ARGUMENT
 */
export function alternativeNames(hosts: readonly string[], uris: readonly string[]): Buffer {
  return sequence(...hosts.map(encodeHostName), ...uris.map(encodeUriName));
}

/** Returns whether `host` is a valid DNS name or IP address for a certificate. */
export function isHost(host: string): boolean {
  return addressBytes(host) !== undefined || dnsNameOf(host) !== undefined;
}

function encodeHostName(host: string): Buffer {
  const bare = host.replace(/^\[(.*)\]$/, '$1');
  const address = addressBytes(bare);
  if (address !== undefined) return element(IP_ADDRESS_TAG, address);
  const name = dnsNameOf(bare);
  if (name !== undefined) return element(DNS_TAG, Buffer.from(name));
  throw new KvError(
    'INVALID_ARGUMENT',
    `the host is ${JSON.stringify(host.slice(0, 200))}, allowed: a DNS name or an IP address, without port`,
  );
}

/**
 * Normalizes a DNS name for a certificate: lowercase, Punycode, no trailing dot. Returns undefined if it is
 * invalid.
 */
function dnsNameOf(host: string): string | undefined {
  // Skip `domainToASCII` for URL-like input, which it would silently reduce to the host part.
  const ascii = ASCII.test(host) || /[/?#%\\]/.test(host) ? host : domainToASCII(host);
  const name = ascii.toLowerCase().replace(/\.$/, '');
  return DNS_NAME.test(name) && name.length <= MAX_HOST_LENGTH ? name : undefined;
}

function encodeUriName(uri: string): Buffer {
  if (!URI.test(uri))
    throw new KvError(
      'INVALID_ARGUMENT',
      `the URI is ${JSON.stringify(uri.slice(0, 200))}, allowed: SCHEME:...`,
    );
  return element(URI_TAG, Buffer.from(uri));
}

function addressBytes(host: string): Buffer | undefined {
  if (isIPv4(host)) return Buffer.from(host.split('.').map(Number));
  // Reject addresses with a zone (fe80::1%eth0), which are specific to one machine.
  if (isIP(host) === 0 || host.includes('%')) return undefined;
  // `URL` normalizes IPv6 to hexadecimal groups with at most one `::`.
  const [before = '', after] = new URL(`http://[${host}]`).hostname.slice(1, -1).split('::');
  const groups = (text = ''): string[] => (text === '' ? [] : text.split(':'));
  const [first, last] = [groups(before), groups(after)];
  const zeros = Array.from({ length: 8 - first.length - last.length }, () => '0');
  return Buffer.from([...first, ...zeros, ...last].map((group) => group.padStart(4, '0')).join(''), 'hex');
}

function addressText(bytes: Buffer): string {
  if (bytes.length !== 16) return bytes.join('.');
  const groups = bytes.toString('hex').match(/.{4}/g)!;
  return new URL(`http://[${groups.join(':')}]`).hostname.slice(1, -1);
}

function commonNameOf(subject: Element): string | undefined {
  const wanted = objectId(OID.commonName);
  const found: string[] = [];
  for (const set of elementsOf(subject.content))
    for (const attribute of elementsOf(set.content)) {
      const [type, value] = elementsOf(attribute.content);
      if (value !== undefined && type?.whole.equals(wanted)) found.push(textOf(value));
    }
  return found.length === 1 ? found[0] : undefined;
}

function textOf({ tag, content }: Element): string {
  if (tag === TAG.UTF8_STRING) return content.toString('utf8');
  if (tag !== TAG.BMP_STRING || content.length % 2 === 1) return content.toString('latin1');
  return Buffer.from(content).swap16().toString('utf16le');
}
