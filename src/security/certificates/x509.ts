/** Finds the fields and extensions of a DER-encoded certificate. */
import { childElements, contextTag, corruptDerError, type Element, elementsOf, TAG } from './der.ts';

/** Object identifiers, as DER in hexadecimal. */
export const OID = {
  commonName: '0603550403',
  subjectKeyIdentifier: '0603551d0e',
  subjectAltName: '0603551d11',
  authorityKeyIdentifier: '0603551d23',
} as const;

/** The extended key usages, as `X509Certificate.keyUsage` lists them. */
export const USAGE = { serverAuth: '1.3.6.1.5.5.7.3.1', clientAuth: '1.3.6.1.5.5.7.3.2' } as const;

const EXTENSIONS = contextTag(3, true);
const VERSION = contextTag(0, true);

interface CertificateFields {
  readonly serial: Element;
  readonly issuer: Element;
  readonly subject: Element;
  readonly extensions: readonly Element[];
}

/** @throws KvError CORRUPT */
export function fieldsOf(certificate: Uint8Array): CertificateFields {
  const content = childElements(certificate)[0];
  if (content === undefined) throw corruptDerError();
  const fields = elementsOf(content.content);
  // Version 1 certificates have no version field.
  if (fields[0]?.tag === VERSION) fields.shift();
  const [serial, , issuer, , subject] = fields;
  if (serial === undefined || issuer === undefined || subject === undefined) throw corruptDerError();
  const extensions = fields.find(({ tag }) => tag === EXTENSIONS);
  return {
    serial,
    issuer,
    subject,
    extensions: extensions === undefined ? [] : childElements(extensions.content),
  };
}

/**
 * Returns an extension's value, or undefined if the certificate lacks it.
 * @throws KvError CORRUPT
 */
export function extensionOf(certificate: Uint8Array, id: string): Buffer | undefined {
  return findExtension(fieldsOf(certificate).extensions, id);
}

/** @throws KvError CORRUPT */
export function findExtension(extensions: readonly Element[], id: string): Buffer | undefined {
  for (const { content } of extensions) {
    const parts = elementsOf(content);
    if (parts[0]?.whole.toString('hex') === id)
      return parts.find(({ tag }) => tag === TAG.OCTET_STRING)?.content;
  }
  return undefined;
}
