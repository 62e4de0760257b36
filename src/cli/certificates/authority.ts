/**
 * Creates a certificate authority (CA) and issues certificates, for development and small teams.
 *
 * Invariants:
 * - Every certificate has its own key (ECDSA P-256) and expires no later than its CA.
 * - A CA signs only certificates and revocation lists.
 * - Issued certificates cannot sign other certificates.
 */
import 'reflect-metadata';
import {
  createHash,
  createPrivateKey,
  generateKeyPairSync,
  type KeyObject,
  randomBytes,
  sign,
  type webcrypto,
  X509Certificate,
} from 'node:crypto';
import {
  AsnEcSignatureFormatter,
  AuthorityKeyIdentifierExtension,
  BasicConstraintsExtension,
  ExtendedKeyUsageExtension,
  type Extension,
  type JsonGeneralName,
  KeyUsageFlags,
  KeyUsagesExtension,
  Name,
  SubjectAlternativeNameExtension,
  SubjectKeyIdentifierExtension,
  X509CertificateGenerator,
} from '@peculiar/x509';
import { KvError, messageOf } from '../../foundation/errors.ts';
import { DAY_MS } from '../../foundation/wording/durations.ts';
import { childElements, elementsOf } from '../../security/certificates/der.ts';
import { pemOf } from '../../security/certificates/pem.ts';
import { extensionOf, fieldsOf, OID, USAGE } from '../../security/certificates/x509.ts';
import { checkCommonName, hostName, uriName } from './valid_names.ts';

/** Certificates are backdated by this much to tolerate clock skew. */
export const BACKDATED_MS = 300_000;
const AUTHORITY_DAYS = 3650;
const CERTIFICATE_DAYS = 365;
/** Keeps the expiry within X.509's four-digit years. */
const MAX_DAYS = 365_000;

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
  /** The current Unix time in milliseconds. */
  readonly nowMs: number;
}

const USAGES: Readonly<Record<CertificateUsage, string[]>> = {
  server: [USAGE.serverAuth],
  client: [USAGE.clientAuth],
  node: [USAGE.serverAuth, USAGE.clientAuth],
};

/**
 * Creates a self-signed CA.
 * @throws KvError INVALID_ARGUMENT
 */
export async function makeAuthority({
  name,
  days = AUTHORITY_DAYS,
  nowMs,
  uris = [],
}: AuthorityOptions): Promise<CertificateAndKey> {
  return await signCertificate({
    commonName: name,
    names: uris.map(uriName),
    nowMs,
    untilMs: expiryTimeMs(nowMs, days),
    extensions: [
      new BasicConstraintsExtension(true, 0, true),
      new KeyUsagesExtension(KeyUsageFlags.keyCertSign | KeyUsageFlags.cRLSign, true),
    ],
  });
}

/** @throws KvError INVALID_ARGUMENT if an option is invalid, or the CA is expired or unusable */
export async function issueCertificate(
  authority: CertificateAndKey,
  options: CertificateOptions,
): Promise<CertificateAndKey> {
  const { commonName, hosts = [], uris = [], usage, days = CERTIFICATE_DAYS, nowMs } = options;
  const issuer = issuerOf(authority);
  if (issuer.untilMs <= nowMs)
    throw new KvError(
      'INVALID_ARGUMENT',
      `the CA certificate expired at ${new Date(issuer.untilMs).toISOString()}`,
    );
  return await signCertificate({
    commonName,
    names: [...hosts.map(hostName), ...uris.map(uriName)],
    nowMs,
    untilMs: Math.min(expiryTimeMs(nowMs, days), issuer.untilMs),
    issuer,
    extensions: [
      new BasicConstraintsExtension(false, undefined, true),
      new KeyUsagesExtension(KeyUsageFlags.digitalSignature, true),
      new ExtendedKeyUsageExtension(USAGES[usage]),
    ],
  });
}

interface Issuer {
  readonly name: Name;
  readonly key: KeyObject;
  /** In hexadecimal. */
  readonly keyIdentifier: string;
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
  const { whole } = fieldsOf(certificate.raw).subject;
  const name = parseOrThrow('name', () => new Name(whole));
  // Verifiers compare names as bytes, and the library encodes this one anew.
  if (!whole.equals(new Uint8Array(name.toArrayBuffer())))
    throw new KvError(
      'INVALID_ARGUMENT',
      'cannot reproduce the encoding of the CA name: use the tool that made the CA',
    );
  const identifier = extensionOf(certificate.raw, OID.subjectKeyIdentifier);
  return {
    certificate,
    key,
    name,
    untilMs: Date.parse(certificate.validTo),
    keyIdentifier:
      elementsOf(identifier ?? Buffer.of())[0]?.content.toString('hex') ??
      keyIdentifierOf(certificate.publicKey),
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
  readonly commonName: string;
  readonly names: JsonGeneralName[];
  readonly nowMs: number;
  readonly untilMs: number;
  /** Without it, the certificate signs itself. */
  readonly issuer?: Issuer;
  readonly extensions: readonly Extension[];
}

async function signCertificate(draft: CertificateDraft): Promise<CertificateAndKey> {
  // The library would interpret the quotes, backslashes and `#` of a plain string.
  const subject = new Name([{ CN: [{ utf8String: checkCommonName(draft.commonName) }] }]);
  const { privateKey, publicKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' });
  const keyIdentifier = keyIdentifierOf(publicKey);
  const issuer = draft.issuer ?? { name: subject, key: privateKey, keyIdentifier };
  const { signing, provider } = signerOf(issuer.key);
  const certificate = await X509CertificateGenerator.create(
    {
      ...signing,
      serialNumber: newSerial(),
      issuer: issuer.name,
      subject,
      notBefore: new Date(draft.nowMs - BACKDATED_MS),
      notAfter: new Date(draft.untilMs),
      publicKey: publicKey.export({ type: 'spki', format: 'der' }),
      extensions: [
        ...draft.extensions,
        ...(draft.names.length === 0 ? [] : [new SubjectAlternativeNameExtension(draft.names)]),
        new SubjectKeyIdentifierExtension(keyIdentifier),
        new AuthorityKeyIdentifierExtension(issuer.keyIdentifier),
      ],
    },
    provider,
  );
  return {
    certificatePem: pemOf('CERTIFICATE', new Uint8Array(certificate.rawData)),
    keyPem: privateKey.export({ type: 'pkcs8', format: 'pem' }).toString(),
  };
}

interface Signer {
  readonly signing: {
    readonly signingKey: webcrypto.CryptoKey;
    readonly signingAlgorithm: webcrypto.EcdsaParams;
  };
  readonly provider: webcrypto.Crypto;
}

/** Lets the library's generators sign through `node:crypto`, because Web Crypto has only three curves. */
export function signerOf(key: KeyObject): Signer {
  const algorithm = { name: 'ECDSA', namedCurve: key.asymmetricKeyDetails?.namedCurve ?? 'explicit' };
  const subtle = {
    async sign(_algorithm: unknown, _key: unknown, content: ArrayBuffer): Promise<Buffer> {
      const signature = sign('sha256', new Uint8Array(content), { key, dsaEncoding: 'ieee-p1363' });
      // The library splits the signature at this length.
      AsnEcSignatureFormatter.namedCurveSize.set(algorithm.namedCurve, signature.length / 2);
      return signature;
    },
  };
  return {
    signing: {
      signingKey: { algorithm } as unknown as webcrypto.CryptoKey,
      signingAlgorithm: { name: 'ECDSA', hash: 'SHA-256' },
    },
    provider: { subtle } as unknown as webcrypto.Crypto,
  };
}

/** @throws KvError INVALID_ARGUMENT */
export function expiryTimeMs(nowMs: number, days: number): number {
  if (days > 0 && days <= MAX_DAYS) return nowMs + days * DAY_MS;
  throw new KvError('INVALID_ARGUMENT', `days is ${days}, allowed: more than 0, up to ${MAX_DAYS}`);
}

/** Returns the RFC 7093 key identifier: the first 20 bytes of the SHA-256 of the public key bits. */
function keyIdentifierOf(publicKey: KeyObject): string {
  const [, bits] = childElements(publicKey.export({ type: 'spki', format: 'der' }));
  return createHash('sha256').update(bits!.content.subarray(1)).digest().toString('hex', 0, 20);
}

/** The top bits are 01, so that the number is positive and has a fixed length. */
function newSerial(): string {
  const bytes = randomBytes(16);
  bytes[0] = 0x40 + (bytes[0]! & 0x3f);
  return bytes.toString('hex');
}
