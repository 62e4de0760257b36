/**
 * X.509 structures that certificates and CRLs share (object identifiers, signature, extensions), and access
 * to a certificate's fields.
 */
import { type KeyObject, sign } from 'node:crypto';
import {
  bitString,
  childElements,
  contextTag,
  corruptDerError,
  type Element,
  elementsOf,
  objectId,
  octetString,
  sequence,
  TAG,
  TRUE,
} from './der.ts';

export const OID = {
  ecdsaWithSha256: '1.2.840.10045.4.3.2',
  commonName: '2.5.4.3',
  subjectKeyIdentifier: '2.5.29.14',
  keyUsage: '2.5.29.15',
  subjectAltName: '2.5.29.17',
  basicConstraints: '2.5.29.19',
  crlNumber: '2.5.29.20',
  authorityKeyIdentifier: '2.5.29.35',
  extendedKeyUsage: '2.5.29.37',
  serverAuth: '1.3.6.1.5.5.7.3.1',
  clientAuth: '1.3.6.1.5.5.7.3.2',
} as const;

export const SIGNATURE_ALGORITHM = sequence(objectId(OID.ecdsaWithSha256));
const EXTENSIONS = contextTag(3, true);
const VERSION = contextTag(0, true);

/** Signs `content` and returns the SEQUENCE of content, algorithm and signature. */
export function signDer(content: Buffer, key: KeyObject): Buffer {
  return sequence(content, SIGNATURE_ALGORITHM, bitString(sign('sha256', content, key)));
}

export function extension(id: string, critical: boolean, value: Buffer): Buffer {
  return sequence(objectId(id), ...(critical ? [TRUE] : []), octetString(value));
}

/** Builds the extension that identifies the signing key of a certificate or CRL. */
export const authorityKeyIdentifier = (keyIdentifier: Buffer): Buffer =>
  extension(
    OID.authorityKeyIdentifier,
    false,
    sequence(Buffer.concat([Buffer.from([0x80, keyIdentifier.length]), keyIdentifier])),
  );

interface CertificateFields {
  readonly serial: Element;
  readonly issuer: Element;
  readonly subject: Element;
  readonly publicKey: Element;
  readonly extensions: readonly Element[];
}

/** @throws KvError CORRUPT */
export function fieldsOf(certificate: Uint8Array): CertificateFields {
  const content = childElements(certificate)[0];
  if (content === undefined) throw corruptDerError();
  const fields = elementsOf(content.content);
  // Version 1 certificates have no version field.
  if (fields[0]?.tag === VERSION) fields.shift();
  const [serial, , issuer, , subject, publicKey] = fields;
  if (serial === undefined || issuer === undefined || subject === undefined || publicKey === undefined)
    throw corruptDerError();
  const extensions = fields.find(({ tag }) => tag === EXTENSIONS);
  return {
    serial,
    issuer,
    subject,
    publicKey,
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
  const wanted = objectId(id);
  for (const { content } of extensions) {
    const parts = elementsOf(content);
    if (parts[0]?.whole.equals(wanted)) return parts.find(({ tag }) => tag === TAG.OCTET_STRING)?.content;
  }
  return undefined;
}
