/**
 * Binary encoding of maintenance commands, their results and their sections of the state (state_codec.ts).
 *
 *     kind 14     alarm   action:u8 alarm             action: 0 raise, 1 clear
 *     kinds 15, 16
 *     alarm    := type:u8 flags:u8 member:varint      type: 0 nospace, 1 corrupt; flags: 1 byNode
 *     result kind 20  alarms  count*alarm
 *
 *     section 3   alarms  count*alarm                 sorted by type and member
 *     section 5   times   count*(ms:varint revision:varint)      deltas from the previous row
 *
 * Invariants: the encoding is canonical. Decoding rejects states that the state machine cannot produce.
 */

import { compareKeys } from '../../foundation/record.ts';
import { compareAlarms, MAX_ALARMS } from '../../kv/alarms.ts';
import type {
  Alarm,
  AlarmType,
  MaintenanceCommand,
  QuotaCommand,
  QuotaCountedCommand,
  QuotaLimits,
} from '../../kv/model/command.ts';
import { SPACE_USER } from '../../kv/model/keyspace.ts';
import { MAX_QUOTAS, type QuotaState } from '../../kv/quotas.ts';
import { MAX_TIME_ROWS, type TimeRows } from '../../kv/time_index.ts';
import { ByteReader, ByteWriter, malformed } from '../bytes/varint.ts';

const KIND_ALARM = 14;
export const KIND_ALARMS_RESULT = 20;

const ALARM_TYPES: readonly AlarmType[] = ['nospace', 'corrupt'];
const BY_NODE = 1;
const MIN_ALARM_BYTES = 3;
const MIN_TIME_BYTES = 2;

/** Writes the command's kind byte and body. */
export function writeMaintenanceCommand(writer: ByteWriter, command: MaintenanceCommand): void {
  if (command.type !== 'alarm') return writeQuotaCommand(writer, command);
  writer.u8(KIND_ALARM).bool(command.action === 'clear');
  writeAlarm(writer, command.alarm);
}

/**
 * Reads a command body. Returns undefined if `kind` is not a maintenance command.
 * @throws KvError PROTOCOL
 */
export function readMaintenanceCommand(reader: ByteReader, kind: number): MaintenanceCommand | undefined {
  if (kind !== KIND_ALARM) return readQuotaCommand(reader, kind);
  const action = reader.bool() ? 'clear' : 'raise';
  return { type: 'alarm', action, alarm: readAlarm(reader) };
}

export function writeAlarms(writer: ByteWriter, alarms: readonly Alarm[]): void {
  writer.varint(alarms.length);
  for (const alarm of alarms) writeAlarm(writer, alarm);
}

/**
 * Reads a list of alarms, which must be sorted.
 * @throws KvError PROTOCOL
 */
export function readAlarms(reader: ByteReader): Alarm[] {
  const alarms: Alarm[] = [];
  for (let left = reader.count(MIN_ALARM_BYTES); left > 0; left--) {
    const alarm = readAlarm(reader);
    const previous = alarms.at(-1);
    if (previous !== undefined && compareAlarms(previous, alarm) >= 0) throw malformed('alarms out of order');
    alarms.push(alarm);
  }
  if (alarms.length > MAX_ALARMS)
    throw malformed(`too many alarms: ${alarms.length}, the limit is ${MAX_ALARMS}`);
  return alarms;
}

export function writeAlarm(writer: ByteWriter, alarm: Alarm): void {
  writer
    .u8(ALARM_TYPES.indexOf(alarm.type))
    .u8(alarm.byNode ? BY_NODE : 0)
    .varint(alarm.member);
}

/** @throws KvError PROTOCOL */
export function readAlarm(reader: ByteReader): Alarm {
  const type = ALARM_TYPES[reader.u8()];
  if (type === undefined) throw malformed('unknown alarm type');
  const byNode = reader.bool();
  return { type, member: reader.varint(), byNode };
}

export function encodeAlarmsSection(alarms: readonly Alarm[] | undefined): Uint8Array {
  const writer = new ByteWriter(16);
  if (alarms !== undefined && alarms.length > 0) writeAlarms(writer, alarms);
  return writer.finish();
}

/** @throws KvError PROTOCOL */
export function decodeAlarmsSection(body: Uint8Array): Alarm[] {
  const reader = new ByteReader(body);
  const alarms = readAlarms(reader);
  reader.expectEnd();
  if (alarms.length === 0) throw malformed('alarm section is present but empty');
  return alarms;
}

export function encodeTimesSection(times: TimeRows | undefined): Uint8Array {
  const writer = new ByteWriter(16);
  if (times === undefined) return writer.finish();
  writer.varint(times.ms.length);
  let ms = 0;
  let revision = 0;
  for (let at = 0; at < times.ms.length; at++) {
    const nextMs = times.ms[at] as number;
    const nextRevision = times.revisions[at] as number;
    writer.varint(nextMs - ms).varint(nextRevision - revision);
    ms = nextMs;
    revision = nextRevision;
  }
  return writer.finish();
}

/**
 * Decodes the revision timestamps and validates them against the state's latest revision and time.
 * @throws KvError PROTOCOL
 */
export function decodeTimesSection(body: Uint8Array, latestRevision: number, timeMs: number): TimeRows {
  const reader = new ByteReader(body);
  const ms: number[] = [];
  const revisions: number[] = [];
  let atMs = 0;
  let revision = 0;
  for (let left = reader.count(MIN_TIME_BYTES); left > 0; left--) {
    atMs += reader.varint();
    const step = reader.varint();
    if (step === 0) throw malformed('duplicate revision in the time index');
    revision += step;
    ms.push(atMs);
    revisions.push(revision);
  }
  reader.expectEnd();
  if (revision !== latestRevision || atMs > timeMs)
    throw malformed('the time index does not end at the latest revision');
  if (ms.length > MAX_TIME_ROWS || (ms.length === 1 && revision === 1))
    throw malformed(`invalid row count ${ms.length} in the time index`);
  return { ms, revisions };
}

/**
 * Binary encoding of quota commands and of the quota section of the state (state_codec.ts).
 *
 *     kind 15    quota         prefix:byteString set:bool limits?      (limits only if set)
 *     kind 16    quotaCounted  prefix:byteString revision:varint bytes:varint keys:varint
 *     limits    := maxBytes:varint maxKeys:varint maxRequestsPerSecond:varint
 *
 *     section 4  quotas        count*quota                             sorted by prefix
 *     quota     := prefix:byteString limits countingFrom:varint usage
 *     usage     := bytes:varint keys:varint                            countingFrom 0: count complete
 *                | bytes:difference keys:difference                    otherwise
 *     difference := number:varint      zigzag encoding: 2n for n >= 0, -2n - 1 for n < 0
 *
 * Invariants:
 * - The encoding is canonical.
 * - Decoding rejects states that the state machine cannot produce.
 * - Prefixes decoded from the section are copies. Those decoded from commands are views.
 */
const KIND_QUOTA = 15;
const KIND_QUOTA_COUNTED = 16;

const MIN_QUOTA_BYTES = 8;
/** Zigzag encoding doubles a value, and the result must stay a safe integer. */
const MAX_DIFFERENCE = 2 ** 51;

/** Writes the command's kind byte and body. */
function writeQuotaCommand(writer: ByteWriter, command: QuotaCommand | QuotaCountedCommand): void {
  if (command.type === 'quota') {
    writer
      .u8(KIND_QUOTA)
      .byteString(command.prefix)
      .bool(command.limits !== undefined);
    if (command.limits !== undefined) writeQuotaLimits(writer, command.limits);
    return;
  }
  writer.u8(KIND_QUOTA_COUNTED).byteString(command.prefix);
  writer.varint(command.revision).varint(command.bytes).varint(command.keys);
}

/**
 * Reads a command body. Returns undefined if `kind` is not a quota command.
 * @throws KvError PROTOCOL
 */
function readQuotaCommand(reader: ByteReader, kind: number): QuotaCommand | QuotaCountedCommand | undefined {
  if (kind === KIND_QUOTA) {
    const prefix = reader.byteString();
    return { type: 'quota', prefix, limits: reader.bool() ? readQuotaLimits(reader) : undefined };
  }
  if (kind !== KIND_QUOTA_COUNTED) return undefined;
  const prefix = reader.byteString();
  const revision = reader.varint();
  if (revision === 0) throw malformed('quota usage count has invalid revision 0');
  return { type: 'quotaCounted', prefix, revision, bytes: reader.varint(), keys: reader.varint() };
}

export function writeQuotaLimits(writer: ByteWriter, limits: QuotaLimits): void {
  writer.varint(limits.maxBytes).varint(limits.maxKeys).varint(limits.maxRequestsPerSecond);
}

export function readQuotaLimits(reader: ByteReader): QuotaLimits {
  return { maxBytes: reader.varint(), maxKeys: reader.varint(), maxRequestsPerSecond: reader.varint() };
}

export function encodeQuotasSection(quotas: readonly QuotaState[] | undefined): Uint8Array {
  const writer = new ByteWriter(64);
  if (quotas === undefined || quotas.length === 0) return writer.finish();
  writer.varint(quotas.length);
  for (const quota of quotas) {
    writer.byteString(quota.prefix);
    writeQuotaLimits(writer, quota);
    writer.varint(quota.countingFrom);
    const encode = quota.countingFrom === 0 ? (value: number) => value : encodeZigzag;
    writer.varint(encode(quota.bytes)).varint(encode(quota.keys));
  }
  return writer.finish();
}

/**
 * Decodes the quotas and validates them against the state's `compactRevision` and `revision`.
 * @throws KvError PROTOCOL
 */
export function decodeQuotasSection(
  body: Uint8Array,
  compactRevision: number,
  revision: number,
): QuotaState[] {
  const reader = new ByteReader(body);
  const quotas: QuotaState[] = [];
  for (let left = reader.count(MIN_QUOTA_BYTES); left > 0; left--) {
    const prefix = new Uint8Array(reader.byteString());
    const previous = quotas.at(-1);
    if (prefix[0] !== SPACE_USER || (previous !== undefined && compareKeys(previous.prefix, prefix) >= 0))
      throw malformed('quota prefixes are invalid or out of order');
    const limits = readQuotaLimits(reader);
    const countingFrom = reader.varintUpTo(revision, 'the revision of a quota usage count');
    if (countingFrom !== 0 && countingFrom < compactRevision)
      throw malformed('quota usage is counted at a compacted revision');
    const decode = countingFrom === 0 ? (value: number) => value : decodeZigzag;
    const bytes = decode(reader.varint());
    quotas.push({ prefix, ...limits, countingFrom, bytes, keys: decode(reader.varint()) });
  }
  reader.expectEnd();
  if (quotas.length === 0 || quotas.length > MAX_QUOTAS)
    throw malformed(`invalid number of quotas: ${quotas.length}, allowed: 1 to ${MAX_QUOTAS}`);
  return quotas;
}

function encodeZigzag(value: number): number {
  return value >= 0 ? 2 * value : -2 * value - 1;
}

function decodeZigzag(encoded: number): number {
  if (encoded > 2 * MAX_DIFFERENCE) throw malformed('quota usage delta out of range');
  return encoded % 2 === 0 ? encoded / 2 : -(encoded + 1) / 2;
}
