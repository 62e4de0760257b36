/**
 * Issues certificate revocation lists (X.509 v2 CRLs).
 *
 * Invariants:
 * - A CRL lists only certificates of its own CA, each once.
 * - A new CRL keeps all entries of its predecessor.
 * - By default a CRL is valid as long as its CA, because verifiers reject every certificate once the CRL
 *   expires.
 */
import 'reflect-metadata';
import { verify, X509Certificate } from 'node:crypto';
import {
  AuthorityKeyIdentifierExtension,
  Extension,
  X509CrlEntry,
  type X509CrlEntryParams,
  X509CrlGenerator,
} from '@peculiar/x509';
import { KvError } from '../../foundation/errors.ts';
import { childElements, corruptDerError, type Element, elementsOf } from '../../security/certificates/der.ts';
import { pemBlocks, pemOf } from '../../security/certificates/pem.ts';
import { CRL_PEM_LABEL, parseCrlFields } from '../../security/certificates/revocation_list.ts';
import { fieldsOf } from '../../security/certificates/x509.ts';
import { BACKDATED_MS, type CertificateAndKey, expiryTimeMs, issuerOf, signerOf } from './authority.ts';

/** The library gives every entry a list of extensions, and RFC 5280 forbids an empty one. */
const UNSPECIFIED_REASON = new Extension('2.5.29.21', false, Buffer.from('0a0100', 'hex'));

interface RevocationOptions {
  readonly days?: number | undefined;
  /** The current Unix time in milliseconds. */
  readonly nowMs: number;
  /** The previous CRL in PEM. Its entries stay revoked. */
  readonly earlier?: string | undefined;
}

/** @throws KvError INVALID_ARGUMENT if a certificate or the previous CRL belongs to a different CA */
export async function issueRevocationList(
  authority: CertificateAndKey,
  revokedCertificatePems: readonly string[],
  { days, nowMs, earlier }: RevocationOptions,
): Promise<string> {
  const issuer = issuerOf(authority);
  const entries = new Map<string, X509CrlEntryParams>();
  const add = (serial: Element, revocationDate: Date, own: Extension[] = []): void => {
    const serialNumber = serialOf(serial);
    const extensions = own.length > 0 ? own : [UNSPECIFIED_REASON];
    if (!entries.has(serialNumber)) entries.set(serialNumber, { serialNumber, revocationDate, extensions });
  };
  for (const { content, whole } of earlier === undefined ? [] : entriesOf(earlier, issuer.certificate)) {
    const { revocationDate, extensions } = new X509CrlEntry(whole);
    add(elementsOf(content)[0]!, revocationDate, extensions);
  }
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
    add(fieldsOf(certificate.raw).serial, new Date(nowMs));
  }
  const { signing, provider } = signerOf(issuer.key);
  const list = await X509CrlGenerator.create(
    {
      ...signing,
      issuer: issuer.name,
      thisUpdate: new Date(nowMs - BACKDATED_MS),
      nextUpdate: new Date(days === undefined ? issuer.untilMs : expiryTimeMs(nowMs, days)),
      entries: [...entries.values()],
      extensions: [new AuthorityKeyIdentifierExtension(issuer.keyIdentifier), crlNumber(nowMs)],
    },
    provider,
  );
  return pemOf(CRL_PEM_LABEL, new Uint8Array(list.rawData));
}

/** CRL numbers must increase, so this is the time: an INTEGER of six bytes from 1988 to 6428. */
function crlNumber(nowMs: number): Extension {
  const integer = Buffer.from('0206000000000000', 'hex');
  integer.writeUIntBE(Math.trunc(nowMs), 2, 6);
  return new Extension('2.5.29.20', false, integer);
}

/** The library would make a negative serial number positive, and so leave its certificate valid. */
function serialOf({ content }: Element): string {
  if (content[0]! < 0x80) return content.toString('hex');
  throw new KvError(
    'INVALID_ARGUMENT',
    'cannot list a negative serial number, which RFC 5280 forbids: revoke with the tool that issued that certificate',
  );
}

/**
 * Verifies a CRL's signature and returns its entries.
 * @throws KvError
 */
function entriesOf(pem: string, authority: X509Certificate): Element[] {
  const block = pemBlocks(pem).find(({ label }) => label === CRL_PEM_LABEL);
  if (block === undefined) throw corruptDerError();
  const [content, , signature] = childElements(block.der);
  if (content === undefined || signature === undefined) throw corruptDerError();
  if (!verify('sha256', content.whole, authority.publicKey, signature.content.subarray(1)))
    throw new KvError('INVALID_ARGUMENT', 'the existing revocation list was not signed by this CA');
  return parseCrlFields(block.der).entries;
}
