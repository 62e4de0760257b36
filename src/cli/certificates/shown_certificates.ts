/** Describes certificates and revocation lists for text and JSON output. */
import { X509Certificate } from 'node:crypto';
import { namesOf } from '../../certificates/names.ts';
import { OID } from '../../certificates/object_ids.ts';
import { REVOCATION_LIST, readRevocationList } from '../../certificates/revocation_list.ts';
import { KvError, messageOf } from '../../errors.ts';
import { readBlocks } from './certificate_files.ts';

const DAY_MS = 86_400_000;
const USAGES: Readonly<Record<string, string>> = { [OID.serverAuth]: 'server', [OID.clientAuth]: 'client' };

export type Shown = Readonly<Record<string, string | number | readonly string[]>>;

/**
 * Returns a description of each certificate and revocation list in the file.
 * @throws KvError
 */
export function describeFile(file: string, nowMs: number): Shown[] {
  return readBlocks(file, ['CERTIFICATE', REVOCATION_LIST]).map(({ label, der }) => {
    try {
      return { file, ...(label === REVOCATION_LIST ? listFacts(der, nowMs) : certificateFacts(der, nowMs)) };
    } catch (cause) {
      throw new KvError('INVALID_ARGUMENT', `${file} is damaged: ${messageOf(cause)}`, { cause });
    }
  });
}

function certificateFacts(der: Buffer, nowMs: number): Shown {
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

function listFacts(der: Buffer, nowMs: number): Shown {
  const { fromMs, untilMs, serials } = readRevocationList(der);
  return { revoked: serials, ...validity(fromMs, untilMs, nowMs) };
}

const validity = (fromMs: number, untilMs: number | undefined, nowMs: number): Shown => ({
  from: new Date(fromMs).toISOString(),
  ...(untilMs !== undefined && {
    until: new Date(untilMs).toISOString(),
    daysLeft: Math.floor((untilMs - nowMs) / DAY_MS),
  }),
});

/** Node.js puts each attribute of a distinguished name on its own line. */
const oneLine = (name: string | undefined): string => name?.replaceAll('\n', ', ') ?? '';

export function asText({ file, daysLeft, ...facts }: Shown): string {
  const left = Number(daysLeft) < 0 ? 'EXPIRED' : `${daysLeft} days left`;
  const lines = Object.entries(facts).map(([name, value]) => {
    const text = Array.isArray(value) ? value.join(', ') || 'none' : String(value);
    return `  ${name.padEnd(11)}  ${text}${name === 'until' ? ` (${left})` : ''}`;
  });
  return [file, ...lines].join('\n');
}
