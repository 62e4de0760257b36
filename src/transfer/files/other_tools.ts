/**
 * The JSON records that other key-value stores write.
 *
 * Invariant: a record is taken for a tool's only if it has no field that the tool does not write.
 */
import { fieldsOf } from '../../foundation/is_object.ts';
import { badLine, type Findings, fromBase64 } from '../record_parser.ts';
import type { TransferRecord } from '../records.ts';

type Fields = Readonly<Record<string, unknown>>;

export interface Tool {
  /** Follows "read as". */
  readonly name: string;
  /** Whether every record shows the tool, so that the first one decides for the file. */
  readonly isUniform: boolean;
  has(record: Fields): boolean;
  /**
   * Returns undefined for a record that is left out.
   * @throws KvError INVALID_ARGUMENT
   */
  read(record: Fields, line: number, findings: Findings): TransferRecord | undefined;
}

const within = (names: string) => {
  const known = new Set(names.split(' '));
  return (record: Fields): boolean => Object.keys(record).every((name) => known.has(name));
};
const isBase64 = (text: unknown): boolean =>
  typeof text === 'string' && Buffer.from(text, 'base64').toString('base64') === text;

const isEtcds = within('key value create_revision mod_revision version lease');
export const ETCDCTL: Tool = {
  name: "etcdctl's JSON, with keys and values in base64",
  isUniform: true,
  has: (record) => 'mod_revision' in record && isEtcds(record) && isBase64(record['key']),
  read({ key, value, lease }, line, findings) {
    findings.leaveOutFields(['create_revision', 'mod_revision', 'version']);
    if (lease && lease !== '0') return findings.leaveOut('keys with a lease');
    if (value === undefined)
      findings.warning ??= `the key in line ${line} has no value: it is empty, or the file was made with --keys-only`;
    return { key: fromBase64(key, line), value: fromBase64(value ?? '', line), line };
  },
};

const isConsulExport = within('key flags value namespace partition');
const isConsulAnswer = within(
  'Key Flags Value Session LockIndex CreateIndex ModifyIndex Namespace Partition',
);
const CONSUL: Tool = {
  name: "Consul's JSON, with values in base64",
  isUniform: true,
  has(record) {
    const { key = record['Key'], flags = record['Flags'], value = record['Value'] ?? '' } = record;
    const isShaped = isConsulExport(record) || ('ModifyIndex' in record && isConsulAnswer(record));
    return isShaped && typeof key === 'string' && typeof flags === 'number' && isBase64(value);
  },
  read(record, line, findings) {
    const { key = record['Key'], value = record['Value'] ?? '' } = record;
    findings.leaveOutFields(
      Object.keys(record).filter((name) => record[name] && !/^(key|value)$/i.test(name)),
    );
    if (record['Session']) return findings.leaveOut('keys that are locked by a session');
    return { key: String(key), value: fromBase64(value, line), line };
  },
};

const isWranglers = within('key value expiration expiration_ttl base64 metadata');
const isSeconds = (given: unknown, from: number): boolean =>
  (given ?? undefined) === undefined || (typeof given === 'number' && given >= from && given < 1e11);
const WRANGLER: Tool = {
  name: "a bulk file of Cloudflare's wrangler",
  isUniform: false,
  has: (record) =>
    ('expiration' in record || 'expiration_ttl' in record || 'base64' in record || 'metadata' in record) &&
    isWranglers(record) &&
    typeof record['key'] === 'string' &&
    typeof record['value'] === 'string' &&
    typeof (record['base64'] ?? false) === 'boolean' &&
    isSeconds(record['expiration'], 1e9) &&
    isSeconds(record['expiration_ttl'], 1),
  read(record, line, findings) {
    const { key, value, expiration, expiration_ttl: ttl, base64 } = record;
    if (record['metadata'] !== undefined) findings.leaveOutFields(['metadata']);
    if (!String(value).isWellFormed()) throw badLine(line, 'the value has a lone surrogate');
    const plain = { key: String(key), value: base64 ? fromBase64(value, line) : String(value), line };
    // As at Cloudflare, the time to live overrules the date.
    if (typeof ttl === 'number') return { ...plain, ttlMs: Math.ceil(ttl * 1000) };
    return typeof expiration === 'number' ? { ...plain, expiresAtMs: Math.ceil(expiration * 1000) } : plain;
  },
};

/** @param isFirst Whether the record is the first of its file. */
export const toolOf = (record: Fields, isFirst: boolean): Tool | undefined =>
  (isFirst ? [ETCDCTL, CONSUL, WRANGLER] : [WRANGLER]).find((tool) => tool.has(record));

/** The start of `etcdctl get -w json`, also with sorted fields. */
export const ETCDCTL_START =
  /^\s*\{\s*("count"\s*:\s*"?\d+"?\s*,\s*)?"header"\s*:\s*\{[^{}]*"(cluster_id|member_id|raft_term)"/;

export interface MongoId {
  readonly key: string;
  readonly isNumber: boolean;
  /** Its byte order depends on the driver that wrote it. */
  readonly isLegacyUuid?: boolean;
}

/** Reads `{ $binary: { base64, subType } }`, and `{ $binary, $type }` of extended JSON v1. */
function binaryUuidOf({ $binary, $type, ...others }: Fields): MongoId | undefined {
  const { base64, subType }: Fields =
    typeof $binary === 'string' ? { base64: $binary, subType: $type } : fieldsOf($binary);
  const isUuid = typeof subType !== 'object' && /^0?[34]$/.test(String(subType));
  if (Object.keys(others).length > 0 || !isUuid || !isBase64(base64)) return undefined;
  const hex = Buffer.from(String(base64), 'base64').toString('hex');
  const groups = /^(.{8})(.{4})(.{4})(.{4})(.{12})$/.exec(hex)?.slice(1);
  return groups && { key: groups.join('-'), isNumber: false, isLegacyUuid: Number(subType) === 3 };
}

/** Returns the text of an id in MongoDB's extended JSON. */
export function mongoIdOf(id: unknown): MongoId | undefined {
  if (typeof id !== 'object' || id === null || Array.isArray(id)) return undefined;
  if ('$binary' in id) return binaryUuidOf(id);
  const [[type, key] = [], other] = Object.entries(id);
  const isKnown = /^\$(oid|uuid|numberInt|numberLong)$/.test(type ?? '') && other === undefined;
  return isKnown && typeof key === 'string' ? { key, isNumber: type!.startsWith('$number') } : undefined;
}
