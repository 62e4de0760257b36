/**
 * Parses a certificate's common name and subject alternative names (hosts and URIs).
 *
 * Invariant: names are parsed directly from DER. `X509Certificate.subjectAltName` joins them with commas, and
 * a name may itself contain a comma.
 */
import { childElements, contextTag, type Element, elementsOf, TAG } from './der.ts';
import { extensionOf, fieldsOf, OID } from './x509.ts';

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

function addressText(bytes: Buffer): string {
  if (bytes.length !== 16) return bytes.join('.');
  const groups = bytes.toString('hex').match(/.{4}/g)!;
  return new URL(`http://[${groups.join(':')}]`).hostname.slice(1, -1);
}

function commonNameOf(subject: Element): string | undefined {
  const found: string[] = [];
  for (const set of elementsOf(subject.content))
    for (const attribute of elementsOf(set.content)) {
      const [type, value] = elementsOf(attribute.content);
      if (value !== undefined && type?.whole.toString('hex') === OID.commonName) found.push(textOf(value));
    }
  return found.length === 1 ? found[0] : undefined;
}

function textOf({ tag, content }: Element): string {
  if (tag === TAG.UTF8_STRING) return content.toString('utf8');
  if (tag !== TAG.BMP_STRING || content.length % 2 === 1) return content.toString('latin1');
  return Buffer.from(content).swap16().toString('utf16le');
}
