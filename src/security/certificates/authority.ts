/**
 * Creates a certificate authority (CA) and issues certificates, for development and small teams.
 *
 * Invariants:
 * - Every certificate has its own key (ECDSA P-256) and expires no later than its CA.
 * - A CA signs only certificates and revocation lists.
 * - Issued certificates cannot sign other certificates.
 */

import {
  createHash,
  createPrivateKey,
  generateKeyPairSync,
  type KeyObject,
  X509Certificate,
} from 'node:crypto';
import { DAY_MS } from '../../foundation/durations.ts';
import { KvError, messageOf } from '../../foundation/errors.ts';
import {
  bitString,
  contextTag,
  element,
  elementsOf,
  integer,
  objectId,
  octetString,
  sequence,
  TRUE,
  time,
} from './der.ts';
import { alternativeNames, distinguishedName } from './names.ts';
import { pemOf } from './pem.ts';
import {
  authorityKeyIdentifier,
  extension,
  extensionOf,
  fieldsOf,
  OID,
  SIGNATURE_ALGORITHM,
  signDer,
} from './x509.ts';

/** Certificates are backdated by this much to tolerate clock skew. */
export const BACKDATED_MS = 300_000;
const AUTHORITY_DAYS = 3650;
const CERTIFICATE_DAYS = 365;
/** Keeps the expiry within X.509's four-digit years. */
const MAX_DAYS = 365_000;
const MAX_SERIAL_BITS = 159n;

export interface CertificateAndKey {
  readonly certificatePem: string;
  readonly keyPem: string;
}

interface AuthorityOptions {
  readonly name: string;
  readonly days?: number | undefined;
  /** The current Unix time in milliseconds. */
  readonly nowMs: number;
  readonly uris?: readonly string[];
}

type CertificateUsage = 'server' | 'client' | 'node';

export interface CertificateOptions {
  readonly commonName: string;
  /** DNS names and IP addresses, v4 and v6. */
  readonly hosts?: readonly string[];
  readonly uris?: readonly string[];
  /** A node is both server and client. */
  readonly usage: CertificateUsage;
  readonly days?: number | undefined;
  readonly serial?: bigint;
  /** The current Unix time in milliseconds. */
  readonly nowMs: number;
}

const USAGES: Readonly<Record<CertificateUsage, readonly string[]>> = {
  server: [OID.serverAuth],
  client: [OID.clientAuth],
  node: [OID.serverAuth, OID.clientAuth],
};

/** Values of the keyUsage extension, each with its count of unused trailing bits. */
const DIGITAL_SIGNATURE = bitString(Buffer.from([0x80]), 7);
const CERT_AND_CRL_SIGN = bitString(Buffer.from([0x06]), 1);
const CA_CONSTRAINTS = sequence(TRUE, integer(0n));
const LEAF_CONSTRAINTS = sequence();

/**
 * Creates a self-signed CA.
 * @throws KvError INVALID_ARGUMENT
 */
export function makeAuthority({
  name,
  days = AUTHORITY_DAYS,
  nowMs,
  uris = [],
}: AuthorityOptions): CertificateAndKey {
  const subject = distinguishedName(name);
  const untilMs = expiryTimeMs(nowMs, days);
  const { privateKey, publicKey } = newKey();
  const keyIdentifier = keyIdentifierOf(publicKey);
  return signCertificate({
    subject,
    publicKey,
    privateKey,
    nowMs,
    untilMs,
    serial: serialOf(publicKey),
    issuer: { name: subject, key: privateKey, keyIdentifier },
    extensions: [
      extension(OID.basicConstraints, true, CA_CONSTRAINTS),
      extension(OID.keyUsage, true, CERT_AND_CRL_SIGN),
      ...(uris.length === 0 ? [] : [extension(OID.subjectAltName, false, alternativeNames([], uris))]),
    ],
  });
}

/** @throws KvError INVALID_ARGUMENT if an option is invalid, or the CA is expired or unusable */
export function issueCertificate(
  authority: CertificateAndKey,
  options: CertificateOptions,
): CertificateAndKey {
  const { commonName, hosts = [], uris = [], usage, days = CERTIFICATE_DAYS, nowMs } = options;
  const issuer = issuerOf(authority);
  if (issuer.untilMs <= nowMs)
    throw new KvError(
      'INVALID_ARGUMENT',
      `the CA certificate expired at ${new Date(issuer.untilMs).toISOString()}`,
    );
  const subject = distinguishedName(commonName);
  const names = alternativeNames(hosts, uris);
  const untilMs = Math.min(expiryTimeMs(nowMs, days), issuer.untilMs);
  const { privateKey, publicKey } = newKey();
  return signCertificate({
    subject,
    publicKey,
    privateKey,
    nowMs,
    untilMs,
    serial: checkSerial(options.serial ?? serialOf(publicKey)),
    issuer,
    extensions: [
      extension(OID.basicConstraints, true, LEAF_CONSTRAINTS),
      extension(OID.keyUsage, true, DIGITAL_SIGNATURE),
      extension(OID.extendedKeyUsage, false, sequence(...USAGES[usage].map(objectId))),
      ...(hosts.length + uris.length === 0 ? [] : [extension(OID.subjectAltName, false, names)]),
    ],
  });
}

export interface Issuer {
  /** The issuer's DER-encoded distinguished name. */
  readonly name: Buffer;
  readonly key: KeyObject;
  readonly keyIdentifier: Buffer;
}

/**
 * Parses a CA's certificate and key for signing.
 * @throws KvError INVALID_ARGUMENT if the certificate is not a CA or the key does not match
 */
export function issuerOf({ certificatePem, keyPem }: CertificateAndKey): Issuer & {
  readonly certificate: X509Certificate;
  readonly untilMs: number;
} {
  const certificate = parseOrThrow('certificate', () => new X509Certificate(certificatePem));
  const key = parseOrThrow('key', () => createPrivateKey(keyPem));
  if (!certificate.ca)
    throw new KvError('INVALID_ARGUMENT', 'the certificate is not a CA certificate and cannot sign others');
  if (!certificate.checkPrivateKey(key))
    throw new KvError('INVALID_ARGUMENT', 'the CA key does not match the CA certificate');
  if (key.asymmetricKeyType !== 'ec')
    throw new KvError('INVALID_ARGUMENT', `unsupported CA key type ${key.asymmetricKeyType}, allowed: EC`);
  const identifier = extensionOf(certificate.raw, OID.subjectKeyIdentifier);
  return {
    certificate,
    key,
    name: fieldsOf(certificate.raw).subject.whole,
    untilMs: Date.parse(certificate.validTo),
    keyIdentifier:
      elementsOf(identifier ?? Buffer.of())[0]?.content ?? keyIdentifierOf(certificate.publicKey),
  };
}

function parseOrThrow<T>(what: string, parse: () => T): T {
  try {
    return parse();
  } catch (cause) {
    throw new KvError('INVALID_ARGUMENT', `cannot read the CA ${what}: ${messageOf(cause)}`, {
      cause,
    });
  }
}

interface CertificateDraft {
  readonly subject: Buffer;
  readonly publicKey: KeyObject;
  readonly privateKey: KeyObject;
  readonly serial: bigint;
  readonly nowMs: number;
  readonly untilMs: number;
  readonly issuer: Issuer;
  readonly extensions: readonly Buffer[];
}

function signCertificate(draft: CertificateDraft): CertificateAndKey {
  const { issuer, publicKey, privateKey } = draft;
  const extensions = sequence(
    ...draft.extensions,
    extension(OID.subjectKeyIdentifier, false, octetString(keyIdentifierOf(publicKey))),
    authorityKeyIdentifier(issuer.keyIdentifier),
  );
  const content = sequence(
    element(contextTag(0, true), integer(2n)),
    integer(draft.serial),
    SIGNATURE_ALGORITHM,
    issuer.name,
    sequence(time(draft.nowMs - BACKDATED_MS), time(draft.untilMs)),
    draft.subject,
    publicKey.export({ type: 'spki', format: 'der' }),
    element(contextTag(3, true), extensions),
  );
  return {
    certificatePem: pemOf('CERTIFICATE', signDer(content, issuer.key)),
    keyPem: privateKey.export({ type: 'pkcs8', format: 'pem' }).toString(),
  };
}

const newKey = () => generateKeyPairSync('ec', { namedCurve: 'P-256' });

/** @throws KvError INVALID_ARGUMENT */
export function expiryTimeMs(nowMs: number, days: number): number {
  if (days > 0 && days <= MAX_DAYS) return nowMs + days * DAY_MS;
  throw new KvError('INVALID_ARGUMENT', `days is ${days}, allowed: more than 0, up to ${MAX_DAYS}`);
}

/** Returns the RFC 7093 key identifier: the first 20 bytes of the SHA-256 of the public key bits. */
function keyIdentifierOf(publicKey: KeyObject): Buffer {
  const [, bits] = elementsOf(elementsOf(publicKey.export({ type: 'spki', format: 'der' }))[0]!.content);
  return createHash('sha256').update(bits!.content.subarray(1)).digest().subarray(0, 20);
}

/**
 * Derives an unpredictable serial number from the new key. The top bits are 01, so it is positive and has a
 * fixed length.
 */
function serialOf(publicKey: KeyObject): bigint {
  const hash = createHash('sha256')
    .update('serial')
    .update(publicKey.export({ type: 'spki', format: 'der' }));
  const bytes = hash.digest().subarray(0, 16);
  bytes[0] = 0x40 + (bytes[0]! & 0x3f);
  return BigInt(`0x${bytes.toString('hex')}`);
}

function checkSerial(serial: bigint): bigint {
  if (serial > 0n && serial < 2n ** MAX_SERIAL_BITS) return serial;
  throw new KvError('INVALID_ARGUMENT', `serial is ${serial}, allowed: 1 to 2^${MAX_SERIAL_BITS} - 1`);
}
