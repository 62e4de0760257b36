/**
 * The entries that an index has for a record.
 *
 * A value is one part or a tuple of them. A date or an instant is stored as the bytes 'D', its milliseconds
 * and six digits for any further nanoseconds, and a plain date as 'P' and the milliseconds of its day in UTC.
 * A missing part after the first is empty bytes. Like NULL in SQL, a value with one is never a duplicate.
 *
 * Invariants:
 * - An entry never expires before its record.
 * - An entry counts only if its record exists and implies it. One that was added to an expiring record
 *   outlives it briefly, because the store takes only relative expiries.
 */

import { typeName } from '../../client/codecs.ts';
import { decodeTuple, encodeTuple, type KeyPart } from '../../client/requests/tuples.ts';
import { describe } from '../../client/rich_codec.ts';
import { AFTER_STRINGS, STRING_TAG } from '../../foundation/encoding/tuple_layout.ts';
import { invalidArgument, KvError, messageOf } from '../../foundation/errors.ts';
import { checkParts, encodedIfPlain, encodedPart, type KeyRange, partsOf, type RecordId } from './keys.ts';

export type By = (record: unknown) => unknown;

/** What an index is, whoever declares it. */
export interface Definition {
  readonly name: string;
  readonly unique: boolean;
  /** The paths of its fields. Undefined if a function gives its values. */
  readonly fields: readonly string[] | undefined;
}
export interface Declaration extends Definition {
  readonly by: By;
}
/** An index whose entries this program can compute. */
export interface Computable extends Declaration {
  /** The start of its entries' keys. */
  readonly prefix: string;
  readonly maxKeyBytes: number;
}
/** Maps the key of each entry to whether only one record may have it. */
export type Entries = ReadonlyMap<string, boolean>;

export const NO_ENTRIES: Entries = new Map();
export const MAX_VALUES = 1000;
const [DATE, PLAIN_DATE] = [0x44, 0x50];
const DAY_MS = 86_400_000;
const NS_PER_MS = 1_000_000n;
/** The tag and the milliseconds. */
const TIME_BYTES = 9;
const INSTANTS: KeyRange = { start: '\x01D', end: '\x01E' };
const MISSING = encodedPart(new Uint8Array(0));
/** The encoded parts of each type (tuples.ts). */
const TYPE_RANGES: Readonly<Record<string, KeyRange>> = {
  String: { start: STRING_TAG, end: AFTER_STRINGS },
  Number: { start: '\x21', end: '\x22' },
  Boolean: { start: '\x26', end: '\x28' },
  BigInt: { start: '\x0b', end: '\x1e' },
  Date: INSTANTS,
  'Temporal.Instant': INSTANTS,
  'Temporal.PlainDate': { start: '\x01P', end: '\x01Q' },
};

export const isMissing = (part: unknown): boolean => part === undefined || part === null;
export const tooMany = (): KvError =>
  invalidArgument(`it has too many values, allowed: at most ${MAX_VALUES}`);

/** Returns an own field, so that a name such as `constructor` finds nothing inherited. */
export const fieldOf = (value: unknown, name: string | number): unknown =>
  typeof value === 'object' && value !== null && Object.hasOwn(value, name)
    ? Reflect.get(value, name)
    : undefined;

/** A path through an array leads to the field of each item. */
const fieldsBelow = (value: unknown, name: string): unknown =>
  Array.isArray(value) && !Object.hasOwn(value, name)
    ? value.flatMap((item) => fieldOf(item, name))
    : fieldOf(value, name);

export function itemsOf(value: unknown): readonly unknown[] {
  if (typeof value !== 'object') return [value];
  return Array.isArray(value) ? value : typeName(value) === 'Set' ? [...(value as Set<unknown>)] : [value];
}

/** Returns the function of an index on fields. Fields with several values give every combination. */
export function byFields(fields: readonly string[]): By {
  const paths = fields.map((field) => field.split('.'));
  if (paths.length === 1) return (record) => paths[0]!.reduce(fieldsBelow, record);
  return (record) =>
    combinations(paths.map((path) => [...new Set(itemsOf(path.reduce(fieldsBelow, record)))]));
}

/**
 * Leaves out the values whose first part is missing.
 * @throws KvError INVALID_ARGUMENT if there are too many
 */
export function combinations(fields: readonly (readonly unknown[])[]): unknown[][] {
  if (fields.reduce((count, { length }) => count * (length || 1), 1) > MAX_VALUES) throw tooMany();
  let tuples = fields[0]!.flatMap((part) => (isMissing(part) ? [] : [[part]]));
  for (const found of fields.slice(1)) {
    const parts = found.length === 0 ? [undefined] : found;
    tuples = tuples.flatMap((tuple) => parts.map((part) => [...tuple, part]));
  }
  return tuples;
}

function keyPartOf(part: unknown, what: string): KeyPart {
  if (typeof part === 'string' || typeof part === 'boolean' || typeof part === 'bigint') return part;
  // As a key, -0 would differ from 0.
  if (Number.isFinite(part)) return Number(part) || 0;
  const type = typeName(part);
  if (type === 'Date' && !Number.isNaN(Number(part))) return timePart(DATE, Number(part));
  if (type === 'Temporal.Instant') {
    const { epochMilliseconds, epochNanoseconds } = part as Temporal.Instant;
    const restNs = epochNanoseconds - BigInt(epochMilliseconds) * NS_PER_MS;
    const bytes = timePart(DATE, epochMilliseconds);
    return restNs === 0n ? bytes : Buffer.concat([bytes, Buffer.from(String(restNs).padStart(6, '0'))]);
  }
  if (type === 'Temporal.PlainDate')
    return timePart(
      PLAIN_DATE,
      firstDay().until((part as Temporal.PlainDate).withCalendar('iso8601')).days * DAY_MS,
    );
  // As a bigint it would sort apart from the numbers of its field, and their ranges would miss it.
  const remedy = JSON.isRawJSON(part)
    ? '; index every value of the field with by, as BigInt(JSON.stringify(value))'
    : '';
  throw invalidArgument(
    `${what} is ${describe(part)}, allowed: a string, a finite number, a boolean, a bigint, a Date, ` +
      `a Temporal.Instant or a Temporal.PlainDate${remedy}`,
  );
}

const firstDay = (): Temporal.PlainDate => new Temporal.PlainDate(1970, 1, 1);

function timePart(tag: number, ms: number): Uint8Array {
  const bytes = encodeTuple([ms]);
  bytes[0] = tag;
  return bytes;
}

function timeText(part: Uint8Array): string {
  const ms = Number(decodeTuple(Uint8Array.of(0x21, ...part.subarray(1, TIME_BYTES)))?.[0]);
  if (part[0] === PLAIN_DATE) return String(firstDay().add({ days: ms / DAY_MS }));
  return new Date(ms).toJSON()?.replace('Z', `${Buffer.from(part.subarray(TIME_BYTES))}Z`);
}

/** @throws KvError INVALID_ARGUMENT, KEY_TOO_LARGE */
export function encodedValue(value: unknown, index: string): string {
  const plain = encodedIfPlain(value);
  if (plain !== undefined) return plain;
  const parts = Array.isArray(value) ? value : [value];
  const what = `a value of the index ${index}`;
  checkParts(parts, what);
  let encoded = '';
  for (const part of parts)
    encoded += encoded !== '' && isMissing(part) ? MISSING : encodedPart(keyPartOf(part, what));
  return encoded;
}

/** Returns the encoded parts that have the type of a bound. REQUIRES: the bound is a valid part. */
export const typeRangeOf = (bound: unknown): KeyRange => TYPE_RANGES[typeName(bound)]!;

/** Returns the value in the key of a unique entry, as `details` can hold it, and as text. */
export function shownValue(encoded: string): readonly [string | number | boolean, string] {
  const parts = partsOf(encoded)!.map((part) => {
    if (typeof part !== 'object') return typeof part === 'bigint' ? `${part}` : part;
    return timeText(part);
  });
  const text = JSON.stringify(parts.length === 1 ? parts[0] : parts);
  return [parts.length === 1 ? parts[0]! : text, text];
}

/** @throws KvError INVALID_ARGUMENT or KEY_TOO_LARGE if the record cannot be indexed */
export function entriesOf(index: Computable, id: RecordId, record: unknown): Entries {
  if (record === undefined) return NO_ENTRIES;
  const { name, prefix, maxKeyBytes } = index;
  try {
    const entries = new Map<string, boolean>();
    for (const value of itemsOf(index.by(record))) {
      const isTuple = Array.isArray(value);
      if (isMissing(isTuple ? value[0] : value)) continue;
      const isUnique = index.unique && !(isTuple && value.some(isMissing));
      const key = prefix + encodedValue(value, name) + (isUnique ? '' : id.inEntry);
      if (key.length > maxKeyBytes + 1)
        throw new KvError(
          'KEY_TOO_LARGE',
          `its key has ${key.length - 1} bytes, allowed: at most ${maxKeyBytes}`,
        );
      if (entries.set(key, isUnique).size > MAX_VALUES) throw tooMany();
    }
    return entries;
  } catch (cause) {
    const message = `cannot add the record ${id.json} to the index ${name}: ${messageOf(cause)}`;
    const code = cause instanceof KvError ? cause.code : 'INVALID_ARGUMENT';
    throw new KvError(code, message, { cause, details: { index: name, id: detailOf(id) } });
  }
}

/** Like `entriesOf`, for a record that may be older than the index. */
export function storedEntriesOf(index: Computable, id: RecordId, record: unknown): Entries {
  try {
    return entriesOf(index, id, record);
  } catch {
    // Such a record has no entries. A backfill or `check` reports it, and it can be replaced or deleted.
    return NO_ENTRIES;
  }
}

export const detailOf = ({ id, json }: RecordId): string | number => (typeof id === 'object' ? json : id);
