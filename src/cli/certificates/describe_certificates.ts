/** Describes certificates and revocation lists for text and JSON output. */
import { X509Certificate } from 'node:crypto';
import { KvError, messageOf } from '../../foundation/errors.ts';
import { namesOf } from '../../security/certificates/names.ts';
import { OID } from '../../security/certificates/object_ids.ts';
import { CRL_PEM_LABEL, readRevocationList } from '../../security/certificates/revocation_list.ts';
import { readBlocks } from './certificate_files.ts';

const DAY_MS = 86_400_000;
const USAGES: Readonly<Record<string, string>> = { [OID.serverAuth]: 'server', [OID.clientAuth]: 'client' };

export type CertificateInfo = Readonly<Record<string, string | number | readonly string[]>>;

/**
 * Returns a description of each certificate and revocation list in the file.
 * @throws KvError
 */
export function describeFile(file: string, nowMs: number): CertificateInfo[] {
  return readBlocks(file, ['CERTIFICATE', CRL_PEM_LABEL]).map(({ label, der }) => {
    try {
      return {
        file,
        ...(label === CRL_PEM_LABEL ? describeCrl(der, nowMs) : describeCertificate(der, nowMs)),
      };
    } catch (cause) {
      throw new KvError('INVALID_ARGUMENT', `${file} is damaged: ${messageOf(cause)}`, { cause });
    }
  });
}

function describeCertificate(der: Buffer, nowMs: number): CertificateInfo {
  const certificate = new X509Certificate(der);
  const { hosts, uris } = namesOf(der);
  // A certificate without extendedKeyUsage is valid for any purpose.
  const usages = certificate.keyUsage?.map((id) => USAGES[id] ?? id) ?? ['any'];
  return {
    subject: oneLine(certificate.subject),
    names: [...hosts, ...uris],
    usage: certificate.ca ? ['authority'] : usages,
    issuer: oneLine(certificate.issuer),
    serial: certificate.serialNumber,
    ...validity(Date.parse(certificate.validFrom), Date.parse(certificate.validTo), nowMs),
    fingerprint: certificate.fingerprint256,
  };
}

function describeCrl(der: Buffer, nowMs: number): CertificateInfo {
  const { fromMs, untilMs, serials } = readRevocationList(der);
  return { revoked: serials, ...validity(fromMs, untilMs, nowMs) };
}

const validity = (fromMs: number, untilMs: number | undefined, nowMs: number): CertificateInfo => ({
  from: new Date(fromMs).toISOString(),
  ...(untilMs !== undefined && {
    until: new Date(untilMs).toISOString(),
    daysLeft: Math.floor((untilMs - nowMs) / DAY_MS),
  }),
});

/** Node.js puts each attribute of a distinguished name on its own line. */
const oneLine = (name: string | undefined): string => name?.replaceAll('\n', ', ') ?? '';

export function asText({ file, daysLeft, ...facts }: CertificateInfo): string {
  const left = Number(daysLeft) < 0 ? 'EXPIRED' : `${daysLeft} days left`;
  const lines = Object.entries(facts).map(([name, value]) => {
    const text = Array.isArray(value) ? value.join(', ') || 'none' : String(value);
    return `  ${name.padEnd(11)}  ${text}${name === 'until' ? ` (${left})` : ''}`;
  });
  return [file, ...lines].join('\n');
}
