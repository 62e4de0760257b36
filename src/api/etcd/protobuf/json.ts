/**
 * Converts protobuf messages to and from JSON, as etcd's gateway does.
 *
 * Output uses the original field names and omits defaults. It writes 64-bit integers as strings, bytes as
 * base64 and enums by name.
 *
 * Input also accepts camelCase names, numeric integers and enums, and unpadded or URL-safe base64. null means
 * absent. Unknown fields are ignored.
 *
 * Invariants: nesting is bounded. A value of the wrong type is rejected with a KvError that names the field.
 */

import { bufferOf } from '../../../foundation/encoding/byte_views.ts';
import { KvError } from '../../../foundation/errors.ts';
import { isBytes } from '../../../foundation/is_object.ts';
import { decodeBase64 } from '../../base64.ts';
import type { ByteOutput } from '../../http2/byte_output.ts';
import {
  type AnyMessageType,
  asGeneric,
  type FieldKind,
  type GenericMessage,
  isZero,
  MAX_NESTING,
} from './message_type.ts';

type NamedField = AnyMessageType['fields'][number];

const INTEGER = /^-?\d{1,20}$/;
const LIMITS: Partial<Record<FieldKind, readonly [bigint, bigint]>> = {
  int32: [-(2n ** 31n), 2n ** 31n - 1n],
  uint32: [0n, 2n ** 32n - 1n],
  int64: [-(2n ** 63n), 2n ** 63n - 1n],
  uint64: [0n, 2n ** 64n - 1n],
  bigInt64: [-(2n ** 63n), 2n ** 63n - 1n],
  bigUint64: [0n, 2n ** 64n - 1n],
};

/** Converts a message to an object for JSON.stringify. */
export function toJson(type: AnyMessageType, message: object): Record<string, unknown> {
  const generic = asGeneric(message);
  const json: Record<string, unknown> = {};
  for (const field of type.fields) {
    const value = generic[field.name];
    if (isOmitted(field, value)) continue;
    const convert = (item: unknown): unknown => valueToJson(field, item);
    json[field.name] = field.repeated && Array.isArray(value) ? value.map(convert) : convert(value);
  }
  return json;
}

/** Writes the text of `toJson`, without its objects and strings, which would take several times as long. */
export function writeJson(out: ByteOutput, type: AnyMessageType, message: object): void {
  const generic = asGeneric(message);
  const start = out.length;
  for (const field of type.fields) {
    const value = generic[field.name];
    if (isOmitted(field, value)) continue;
    out.ascii(out.length === start ? '{"' : ',"');
    out.ascii(field.name);
    out.ascii('":');
    if (field.repeated && Array.isArray(value)) {
      for (let at = 0; at < value.length; at++) {
        out.ascii(at === 0 ? '[' : ',');
        writeValue(out, field, value[at]);
      }
      out.ascii(']');
    } else writeValue(out, field, value);
  }
  out.ascii(out.length === start ? '{}' : '}');
}

function writeValue(out: ByteOutput, field: NamedField, value: unknown): void {
  if (field.message !== undefined && typeof value === 'object' && value !== null)
    writeJson(out, field.message(), value);
  else if (isBytes(value) || isQuotedInteger(field, value)) {
    out.ascii('"');
    if (isBytes(value)) writeBase64(out, value);
    else out.ascii(String(value));
    out.ascii('"');
  } else out.utf8(JSON.stringify(valueToJson(field, value)));
}

const BASE64_DIGITS = Buffer.from('ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/');
const PADDING = 0x3d;
/** Up to this length, a loop is faster than a native call and its string. */
const MAX_LOOP_BYTES = 128;

function writeBase64(out: ByteOutput, bytes: Uint8Array): void {
  const { length } = bytes;
  if (length > MAX_LOOP_BYTES) return out.latin1(bufferOf(bytes).toString('base64'));
  out.ensure(2 * length + 4);
  const { buffer } = out;
  for (let at = 0; at < length; at += 3, out.length += 4) {
    const [hasSecond, hasThird] = [at + 1 < length, at + 2 < length];
    const bits = (bytes[at]! << 16) | (hasSecond ? bytes[at + 1]! << 8 : 0) | (hasThird ? bytes[at + 2]! : 0);
    buffer[out.length] = BASE64_DIGITS[bits >> 18]!;
    buffer[out.length + 1] = BASE64_DIGITS[(bits >> 12) & 63]!;
    buffer[out.length + 2] = hasSecond ? BASE64_DIGITS[(bits >> 6) & 63]! : PADDING;
    buffer[out.length + 3] = hasThird ? BASE64_DIGITS[bits & 63]! : PADDING;
  }
}

function isOmitted(field: NamedField, value: unknown): boolean {
  if (value === undefined) return true;
  if (field.repeated) return !Array.isArray(value) || value.length === 0;
  return field.oneof === undefined && field.message === undefined && isZero(value);
}

function isQuotedInteger({ kind }: NamedField, value: unknown): boolean {
  return typeof value === 'bigint' || kind === 'int64' || kind === 'uint64';
}

function valueToJson(field: NamedField, value: unknown): unknown {
  if (field.message !== undefined) {
    return typeof value === 'object' && value !== null ? toJson(field.message(), value) : {};
  }
  if (isBytes(value)) return bufferOf(value).toString('base64');
  if (isQuotedInteger(field, value)) return String(value);
  if (field.enumType !== undefined) {
    const name = Object.entries(field.enumType.values).find(([, number]) => number === value)?.[0];
    return name ?? value;
  }
  return value;
}

/**
 * Converts a parsed JSON value to a message.
 * @throws KvError INVALID_ARGUMENT
 */
export function fromJson(type: AnyMessageType, json: unknown, depth = 0): GenericMessage {
  if (depth > MAX_NESTING) throw invalidFieldError(type.name, `nesting exceeds ${MAX_NESTING} levels`);
  if (typeof json !== 'object' || json === null || Array.isArray(json))
    throw invalidFieldError(type.name, 'expected an object');
  const message: GenericMessage = { ...type.defaults };
  for (const { name, repeated } of type.fields) if (repeated) message[name] = [];
  const given: string[] = [];
  for (const [name, value] of Object.entries(json)) {
    if (value === null) continue;
    const field = fieldsByName(type).get(name);
    if (field === undefined) continue;
    const conflicting = given.find((other) => other === field.name || field.oneofSiblings.includes(other));
    if (conflicting !== undefined) throw invalidFieldError(name, `conflicts with ${conflicting}`);
    given.push(field.name);
    message[field.name] = fieldFromJson(field, value, (nested, item) => fromJson(nested, item, depth + 1));
  }
  return message;
}

const FIELDS_BY_NAME = new WeakMap<AnyMessageType, ReadonlyMap<string, NamedField>>();

/** Maps both spellings of each field's name. */
function fieldsByName(type: AnyMessageType): ReadonlyMap<string, NamedField> {
  return FIELDS_BY_NAME.getOrInsertComputed(type, () => {
    const byBothNames = (field: NamedField) =>
      [camelCase(field.name), field.name].map((name) => [name, field] as const);
    return new Map(type.fields.flatMap(byBothNames));
  });
}

function camelCase(name: string): string {
  return name.replace(/_([a-zA-Z])/g, (_, letter: string) => letter.toUpperCase());
}

type Decode = (type: AnyMessageType, json: unknown) => GenericMessage;

function fieldFromJson(field: NamedField, value: unknown, decode: Decode): unknown {
  if (!field.repeated) return valueFromJson(field, value, decode);
  if (!Array.isArray(value)) throw invalidFieldError(field.name, 'expected an array');
  return value.map((item) => valueFromJson(field, item, decode));
}

function valueFromJson(field: NamedField, value: unknown, decode: Decode): unknown {
  if (field.message !== undefined) return decode(field.message(), value);
  switch (field.kind) {
    case 'bytes':
      if (typeof value !== 'string') throw invalidFieldError(field.name, 'invalid base64');
      return new Uint8Array(decodeBase64(field.name, value));
    case 'string':
      if (typeof value !== 'string') throw invalidFieldError(field.name, 'expected a string');
      return value;
    case 'bool':
      if (typeof value !== 'boolean') throw invalidFieldError(field.name, 'expected a boolean');
      return value;
    case 'enum':
      return enumFromJson(field, value);
    default:
      return integerFromJson(field, value);
  }
}

function enumFromJson(field: NamedField, value: unknown): number {
  if (typeof value === 'number' && Number.isInteger(value) && Math.abs(value) < 2 ** 31) return value;
  const values = field.enumType?.values ?? {};
  if (typeof value !== 'string' || !Object.hasOwn(values, value)) {
    throw invalidFieldError(field.name, 'unknown enum value');
  }
  return values[value]!;
}

function integerFromJson(field: NamedField, value: unknown): number | bigint {
  const text = typeof value === 'number' ? String(value) : value;
  if (typeof text !== 'string' || !INTEGER.test(text))
    throw invalidFieldError(field.name, 'expected an integer');
  const big = BigInt(text);
  const [least, most] = LIMITS[field.kind] ?? [0n, 0n];
  if (big < least || big > most)
    throw invalidFieldError(field.name, `integer out of range (${least} to ${most})`);
  if (field.kind === 'bigInt64' || field.kind === 'bigUint64') return big;
  // Clamp to a safe integer, as the binary decoder does. No real revision gets that large.
  return Math.max(Number.MIN_SAFE_INTEGER, Math.min(Number.MAX_SAFE_INTEGER, Number(big)));
}

function invalidFieldError(where: string, what: string): KvError {
  return new KvError('INVALID_ARGUMENT', `${where}: ${what}`);
}
