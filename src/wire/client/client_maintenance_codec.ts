/**
 * Wire encoding of maintenance requests and responses (docs/reference/binary_protocol.md). Each request
 * follows its frame's timeout field.
 *
 *     compact     := revision:varint physical:bool             response: revision:varint
 *     hash        := revision:varint compactRevision:varint    response: keyHash
 *     clusterHash := -
 *         response: revision:varint compactRevision:varint count*memberHash count*member:varint
 *     alarms      := -                                         response: revision:varint count*alarm
 *     alarm       := clear:bool alarm                          response: same as for alarms
 *     quota       := prefix:bytes set:bool limits?             response: revision:varint
 *     quotas      := -
 *         response: revision:varint count*(prefix:bytes limits counted:bool (bytes:varint keys:varint)?)
 *     keyHash     := revision:varint compactRevision:varint versions:varint hash:bytes(32)
 *     memberHash  := member:varint given:bool (keyHash | problem:string)
 *
 * See maintenance_codec.ts for alarms and quota limits. Decoders throw KvError PROTOCOL on malformed input.
 */

import { type ByteReader, type ByteWriter, malformed } from '../bytes/varint.ts';
import { readAlarms, readQuotaLimits, writeAlarms, writeQuotaLimits } from '../commands/maintenance_codec.ts';
import type {
  AlarmsResponse,
  ClusterHash,
  CompactRequest,
  HashRequest,
  KeyHash,
  MemberHash,
  QuotaRequest,
  QuotasResponse,
  QuotaUsage,
  SnapshotHead,
} from '../messages/maintenance_messages.ts';

const HASH_BYTES = 32;
const MIN_MEMBER_BYTES = 3;
const MIN_QUOTA_BYTES = 5;

export function writeCompact(writer: ByteWriter, { revision, physical }: CompactRequest): void {
  writer.varint(revision).bool(physical);
}

export function readCompact(reader: ByteReader): CompactRequest {
  return { revision: reader.varint(), physical: reader.bool() };
}

export function writeHashRequest(writer: ByteWriter, { revision, compactRevision }: HashRequest): void {
  writer.varint(revision).varint(compactRevision);
}

export function readHashRequest(reader: ByteReader): HashRequest {
  return { revision: reader.varint(), compactRevision: reader.varint() };
}

export function writeKeyHash(
  writer: ByteWriter,
  { revision, compactRevision, versions, hash }: KeyHash,
): void {
  writer.varint(revision).varint(compactRevision).varint(versions).byteString(Buffer.from(hash, 'hex'));
}

export function readKeyHash(reader: ByteReader): KeyHash {
  const revision = reader.varint();
  const compactRevision = reader.varint();
  const versions = reader.varint();
  const hash = reader.byteString();
  if (hash.length !== HASH_BYTES)
    throw malformed(`invalid hash length: ${hash.length} bytes, expected ${HASH_BYTES}`);
  return { revision, compactRevision, versions, hash: Buffer.from(hash).toString('hex') };
}

export function writeClusterHash(writer: ByteWriter, response: ClusterHash): void {
  writer.varint(response.revision).varint(response.compactRevision).varint(response.members.length);
  for (const { id, hash, problem } of response.members) {
    writer.varint(id).bool(hash !== undefined);
    if (hash === undefined) writer.string(problem);
    else writeKeyHash(writer, hash);
  }
  writer.varint(response.differing.length);
  for (const id of response.differing) writer.varint(id);
}

export function readClusterHash(reader: ByteReader): ClusterHash {
  const revision = reader.varint();
  const compactRevision = reader.varint();
  const members: MemberHash[] = [];
  for (let left = reader.count(MIN_MEMBER_BYTES); left > 0; left--) {
    const id = reader.varint();
    if (reader.bool()) members.push({ id, hash: readKeyHash(reader), problem: '' });
    else members.push({ id, hash: undefined, problem: reader.string() });
  }
  const differing: number[] = [];
  for (let left = reader.count(1); left > 0; left--) differing.push(reader.varint());
  return { revision, compactRevision, members, differing };
}

export function writeAlarmsResponse(writer: ByteWriter, { revision, alarms }: AlarmsResponse): void {
  writer.varint(revision);
  writeAlarms(writer, alarms);
}

export function readAlarmsResponse(reader: ByteReader): AlarmsResponse {
  return { revision: reader.varint(), alarms: readAlarms(reader) };
}

export function writeQuotaRequest(writer: ByteWriter, { prefix, limits }: QuotaRequest): void {
  writer.byteString(prefix).bool(limits !== undefined);
  if (limits !== undefined) writeQuotaLimits(writer, limits);
}

/** The returned prefix is a view into the input. */
export function readQuotaRequest(reader: ByteReader): QuotaRequest {
  const prefix = reader.byteString();
  return { prefix, limits: reader.bool() ? readQuotaLimits(reader) : undefined };
}

export function writeQuotasResponse(writer: ByteWriter, { revision, quotas }: QuotasResponse): void {
  writer.varint(revision).varint(quotas.length);
  for (const quota of quotas) {
    writer.byteString(quota.prefix);
    writeQuotaLimits(writer, quota);
    writer.bool(quota.counted);
    if (quota.counted) writer.varint(quota.bytes).varint(quota.keys);
  }
}

/** The returned prefixes are copied from the input. */
export function readQuotasResponse(reader: ByteReader): QuotasResponse {
  const revision = reader.varint();
  const quotas: QuotaUsage[] = [];
  for (let left = reader.count(MIN_QUOTA_BYTES); left > 0; left--) {
    const prefix = new Uint8Array(reader.byteString());
    const limits = readQuotaLimits(reader);
    const counted = reader.bool();
    const bytes = counted ? reader.varint() : 0;
    quotas.push({ prefix, ...limits, counted, bytes, keys: counted ? reader.varint() : 0 });
  }
  return { revision, quotas };
}

export function writeSnapshotHead(writer: ByteWriter, { revision, sizeBytes }: SnapshotHead): void {
  writer.varint(revision).varint(sizeBytes);
}

export function readSnapshotHead(reader: ByteReader): SnapshotHead {
  const head = { revision: reader.varint(), sizeBytes: reader.varint() };
  reader.expectEnd();
  return head;
}
