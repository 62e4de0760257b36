/**
 * Converts protobuf messages to and from JSON, as etcd's gateway does.
 *
 * Output uses the original field names and omits defaults. It writes 64-bit integers as strings, bytes as
 * base64 and enums by name.
 *
 * Input also accepts camelCase names, numeric integers and enums, and unpadded or URL-safe base64. null means
 * absent. The caller decides what happens to unknown fields.
 *
 * Invariants: nesting is bounded. A value of the wrong type is rejected with a KvError that names the field.
 */
import { KvError } from '../../../foundation/errors.ts';
import { decodeBase64 } from '../../base64.ts';
import { isLargeJson } from '../../http/packed_text.ts';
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

export type UnknownField = (type: AnyMessageType, name: string, message: object) => void;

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
    const value = fieldToJson(field, generic[field.name]);
    if (value !== undefined) json[field.name] = value;
  }
  return json;
}

/** Writes a message as JSON text without building the whole intermediate object. */
export function writeJson(out: ByteOutput, type: AnyMessageType, message: object): void {
  const generic = asGeneric(message);
  let separator = '{';
  for (const field of type.fields) {
    const value = generic[field.name];
    if (field.repeated && field.message !== undefined && Array.isArray(value) && value.length > 0) {
      out.utf8(`${separator}"${field.name}":`);
      for (const [index, item] of value.entries()) {
        out.utf8(index === 0 ? '[' : ',');
        if (isLargeJson(item)) writeJson(out, field.message(), item);
        else out.utf8(JSON.stringify(valueToJson(field, item)));
      }
      out.utf8(']');
    } else if (!field.repeated && field.message !== undefined && isLargeJson(value)) {
      out.utf8(`${separator}"${field.name}":`);
      writeJson(out, field.message(), value as object);
    } else {
      const json = fieldToJson(field, value);
      if (json === undefined) continue;
      out.utf8(`${separator}"${field.name}":${JSON.stringify(json)}`);
    }
    separator = ',';
  }
  out.utf8(separator === '{' ? '{}' : '}');
}

/** Returns undefined if the field is omitted from the JSON. */
function fieldToJson(field: NamedField, value: unknown): unknown {
  if (value === undefined) return undefined;
  if (field.repeated) {
    return Array.isArray(value) && value.length > 0
      ? value.map((item) => valueToJson(field, item))
      : undefined;
  }
  const isIncluded = field.oneof !== undefined || field.message !== undefined || !isZero(value);
  return isIncluded ? valueToJson(field, value) : undefined;
}

function valueToJson(field: NamedField, value: unknown): unknown {
  if (field.message !== undefined) {
    return typeof value === 'object' && value !== null ? toJson(field.message(), value) : {};
  }
  if (value instanceof Uint8Array) {
    return Buffer.from(value.buffer, value.byteOffset, value.length).toString('base64');
  }
  if (typeof value === 'bigint') return String(value);
  if (field.kind === 'int64' || field.kind === 'uint64') return String(value);
  if (field.enumType !== undefined) {
    const name = Object.entries(field.enumType.values).find(([, number]) => number === value)?.[0];
    return name ?? value;
  }
  return value;
}

/**
 * Converts a parsed JSON value to a message.
 * @param onUnknown Called for each unknown field, which is ignored unless it throws.
 * @throws KvError INVALID_ARGUMENT
 */
export function fromJson(
  type: AnyMessageType,
  json: unknown,
  onUnknown?: UnknownField,
  depth = 0,
): GenericMessage {
  if (depth > MAX_NESTING) throw invalidFieldError(type.name, `nesting exceeds ${MAX_NESTING} levels`);
  if (typeof json !== 'object' || json === null || Array.isArray(json))
    throw invalidFieldError(type.name, 'expected an object');
  const message: GenericMessage = { ...type.defaults };
  for (const { name, repeated } of type.fields) if (repeated) message[name] = [];
  const given: string[] = [];
  for (const [name, value] of Object.entries(json)) {
    if (value === null) continue;
    const field = fieldsByName(type).get(name);
    if (field === undefined) {
      onUnknown?.(type, name, json);
      continue;
    }
    const rival = given.find((other) => other === field.name || field.oneofSiblings.includes(other));
    if (rival !== undefined) throw invalidFieldError(name, `conflicts with ${rival}`);
    given.push(field.name);
    message[field.name] = fieldFromJson(field, value, (nested, item) =>
      fromJson(nested, item, onUnknown, depth + 1),
    );
  }
  return message;
}

const FIELDS_BY_NAME = new WeakMap<AnyMessageType, ReadonlyMap<string, NamedField>>();

/** Maps both spellings of each field's name. */
function fieldsByName(type: AnyMessageType): ReadonlyMap<string, NamedField> {
  let fields = FIELDS_BY_NAME.get(type);
  if (fields === undefined) {
    fields = new Map(
      type.fields.flatMap((field) =>
        [camelCase(field.name), field.name].map((name) => [name, field] as const),
      ),
    );
    FIELDS_BY_NAME.set(type, fields);
  }
  return fields;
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
