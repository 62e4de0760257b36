/**
 * Table-driven proto3 messages. A message's field table defines its TypeScript type, wire format, JSON form
 * (json.ts) and descriptor (descriptor.ts).
 *
 * Cluster, member and lease ids are bigints, because they use all 64 bits. Revisions, counts and sizes are
 * numbers, because Kvorum never produces one above 2^53 - 1. Larger values from clients are clamped
 * (wire_reader.ts).
 *
 * Invariants:
 * - A decoded message has every field. Absent scalars have their default; absent messages and oneof fields
 *   are undefined.
 * - Setting a oneof field clears the others in its group.
 * - Unknown fields are skipped, and unknown enum values are kept as numbers.
 * - Nesting is bounded.
 */
import { isBytes } from '../../../foundation/is_object.ts';
import type { ByteOutput } from '../../http2/byte_output.ts';
import {
  malformedMessage,
  WIRE_BYTES,
  WIRE_FIXED32,
  WIRE_FIXED64,
  WIRE_VARINT,
  WireReader,
} from './wire_reader.ts';

/** Maximum message nesting depth. Each nested transaction uses two levels. */
export const MAX_NESTING = 64;

type ScalarKind =
  'bytes' | 'string' | 'bool' | 'int32' | 'uint32' | 'int64' | 'uint64' | 'bigInt64' | 'bigUint64' | 'enum';
export type FieldKind = ScalarKind | 'message';

export interface EnumType {
  readonly name: string;
  /** Name -> number; 0 is the default. */
  readonly values: Readonly<Record<string, number>>;
}

/** A field whose value in TypeScript is a T. */
export interface Field<T> {
  readonly number: number;
  readonly kind: FieldKind;
  readonly repeated: boolean;
  /** The name of the field's oneof group, if any. */
  readonly oneof: string | undefined;
  readonly enumType: EnumType | undefined;
  /** The field's message type. It is resolved lazily, because messages may be recursive. */
  readonly message: (() => AnyMessageType) | undefined;
  /** The field's value when it is absent from the encoded message. */
  readonly absent: T;
}

export type Fields = Readonly<Record<string, Field<unknown>>>;
type MessageOf<F extends Fields> = { [K in keyof F]: F[K] extends Field<infer T> ? T : never };

/** The field table for message type T. */
type TableOf<T> = { readonly [K in keyof T]-?: Field<T[K]> };

/** An untyped message, for code that handles all message types. */
export type GenericMessage = Record<string, unknown>;

interface NamedField extends Field<unknown> {
  readonly name: string;
  readonly tag: number;
  /** Names of the other fields in the same oneof group. */
  readonly oneofSiblings: readonly string[];
}

/** The untyped view of a message type, used for JSON, descriptors and nested messages. */
export interface AnyMessageType {
  readonly name: string;
  readonly fields: readonly NamedField[];
  readonly defaults: GenericMessage;
  decodeFrom(reader: WireReader, depth: number): GenericMessage;
  /** @throws TypeError if `message` does not match this type */
  encodeGeneric(out: ByteOutput, message: object): void;
}

const NO_BYTES = new Uint8Array(0);

export class MessageType<T extends object> implements AnyMessageType {
  /** The message name, including its package. */
  readonly name: string;
  readonly fields: readonly NamedField[];
  readonly defaults: GenericMessage;
  readonly #byNumber: (NamedField | undefined)[] = [];
  readonly #repeatedFields: readonly string[];

  constructor(name: string, fields: TableOf<T>) {
    this.name = name;
    const entries = Object.entries<Field<unknown>>(fields);
    this.fields = entries.map(([fieldName, field]) => ({
      ...field,
      name: fieldName,
      tag: (field.number << 3) | wireTypeOf(field),
      oneofSiblings: entries
        .filter(([other, { oneof }]) => oneof !== undefined && oneof === field.oneof && other !== fieldName)
        .map(([other]) => other),
    }));
    for (const field of this.fields) this.#byNumber[field.number] = field;
    this.defaults = Object.fromEntries(this.fields.map((field) => [field.name, field.absent]));
    this.#repeatedFields = this.fields.filter(({ repeated }) => repeated).map((field) => field.name);
  }

  /** Creates a message, with defaults for the omitted fields. */
  create(given: Partial<T> = {}): T {
    return this.#typed({ ...this.#empty(), ...given });
  }

  /** @throws KvError PROTOCOL */
  decode(bytes: Uint8Array): T {
    return this.#typed(this.decodeFrom(new WireReader(bytes), 0));
  }

  encode(out: ByteOutput, message: T): void {
    this.encodeGeneric(out, message);
  }

  /**
   * Casts a generic message to T.
   * REQUIRES: the message was built from this type's field table.
   */
  typed(message: GenericMessage): T {
    return this.#typed(message);
  }

  decodeFrom(reader: WireReader, depth: number): GenericMessage {
    if (depth > MAX_NESTING) throw malformedMessage(`nesting exceeds ${MAX_NESTING} levels`);
    const message = this.#empty();
    while (reader.at < reader.end) {
      reader.countValue();
      const tag = reader.varint32();
      const field = this.#byNumber[tag >>> 3];
      if (tag >>> 3 === 0) throw malformedMessage('invalid field number 0');
      if (field === undefined) reader.skip(tag & 7);
      else if (tag === field.tag) {
        if (field.oneofSiblings.length > 0)
          for (const sibling of field.oneofSiblings) message[sibling] = undefined;
        if (field.repeated) reader.countItem();
        const value = readValue(reader, field, depth);
        if (field.repeated) listOf(message, field.name).push(value);
        else message[field.name] = value;
      } else readPacked(reader, field, tag & 7, message);
    }
    return message;
  }

  encodeGeneric(out: ByteOutput, message: object): void {
    const generic = asGeneric(message);
    for (const field of this.fields) {
      const value = generic[field.name];
      if (value === undefined || value === field.absent) continue;
      if (field.repeated) writeList(out, field, value);
      else if (!isDefault(field, value)) writeValue(out, field, value);
    }
  }

  #empty(): GenericMessage {
    const message = { ...this.defaults };
    for (const name of this.#repeatedFields) message[name] = [];
    return message;
  }

  /** The cast is safe because the field table is type-checked against T where it is declared. */
  #typed(message: GenericMessage): T {
    return message as T;
  }
}

function wireTypeOf(field: Field<unknown>): number {
  const { kind } = field;
  return kind === 'bytes' || kind === 'string' || kind === 'message' ? WIRE_BYTES : WIRE_VARINT;
}

function listOf(message: GenericMessage, name: string): unknown[] {
  const list = message[name];
  if (!Array.isArray(list)) throw new TypeError(`field ${name} must be an array`);
  return list;
}

function readValue(reader: WireReader, field: NamedField, depth: number): unknown {
  if (field.message === undefined) return readScalar(reader, field.kind);
  const outer = reader.enter();
  const value = field.message().decodeFrom(reader, depth + 1);
  reader.leave(outer);
  return value;
}

function readScalar(reader: WireReader, kind: FieldKind): unknown {
  switch (kind) {
    case 'bytes':
      return reader.bytes();
    case 'string':
      return reader.text();
    case 'bool':
      return reader.bool();
    case 'int64':
    case 'uint64':
      return reader.int64();
    case 'bigInt64':
      return reader.bigInt64();
    case 'bigUint64':
      return reader.bigUint64();
    case 'uint32':
      return reader.uint32();
    default:
      return reader.int32();
  }
}

/**
 * Handles a known field with an unexpected wire type. Accepts packed repeated varints and rejects anything
 * else.
 */
function readPacked(reader: WireReader, field: NamedField, type: number, message: GenericMessage): void {
  if (!field.repeated || type !== WIRE_BYTES || wireTypeOf(field) !== WIRE_VARINT) {
    if (type === WIRE_FIXED64 || type === WIRE_FIXED32 || type === WIRE_VARINT || type === WIRE_BYTES) {
      throw malformedMessage(`field ${field.name} has the wrong wire type ${type}`);
    }
    throw malformedMessage(`unsupported wire type ${type}`);
  }
  const list = listOf(message, field.name);
  const outer = reader.enter();
  while (reader.at < reader.end) {
    reader.countItem();
    list.push(readScalar(reader, field.kind));
  }
  reader.leave(outer);
}

/**
 * Returns true if the encoder may omit the value. A oneof field is always written, because its presence
 * selects the variant.
 */
function isDefault(field: NamedField, value: unknown): boolean {
  if (field.oneof !== undefined || field.kind === 'message') return false;
  return isZero(value);
}

/** Returns true if `value` is the proto3 default for its type. */
export function isZero(value: unknown): boolean {
  if (isBytes(value)) return value.length === 0;
  return value === 0 || value === 0n || value === '' || value === false;
}

function writeList(out: ByteOutput, field: NamedField, value: unknown): void {
  if (!Array.isArray(value)) throw new TypeError(`field ${field.name} must be an array`);
  if (wireTypeOf(field) === WIRE_BYTES) {
    for (const item of value) writeValue(out, field, item);
    return;
  }
  if (value.length === 0) return;
  out.varint((field.number << 3) | WIRE_BYTES);
  const start = beginNested(out);
  for (const item of value) writeScalar(out, field, item);
  endNested(out, start);
}

function writeValue(out: ByteOutput, field: NamedField, value: unknown): void {
  out.varint(field.tag);
  if (field.message === undefined) {
    writeScalar(out, field, value);
    return;
  }
  const start = beginNested(out);
  if (typeof value !== 'object' || value === null)
    throw new TypeError(`field ${field.name} must be a message`);
  field.message().encodeGeneric(out, value);
  endNested(out, start);
}

/** Casts an object so that its fields can be read by name. */
export function asGeneric(value: object): GenericMessage {
  return value as GenericMessage;
}

/** Reserves one byte for the length prefix and returns the offset of the content. */
function beginNested(out: ByteOutput): number {
  out.u8(0);
  return out.length;
}

/**
 * Writes the length prefix for the content from `start`. Content over 127 bytes is shifted to fit the longer
 * prefix.
 */
function endNested(out: ByteOutput, start: number): void {
  const size = out.length - start;
  if (size < 128) {
    out.buffer[start - 1] = size;
    return;
  }
  let extraBytes = 0;
  for (let rest = size; rest >= 128; rest = Math.floor(rest / 128)) extraBytes++;
  out.ensure(extraBytes);
  out.buffer.copyWithin(start + extraBytes, start, start + size);
  out.length = start - 1;
  out.varint(size);
  out.length = start + extraBytes + size;
}

function writeScalar(out: ByteOutput, field: NamedField, value: unknown): void {
  switch (typeof value) {
    case 'number':
      out.varint64(value);
      return;
    case 'bigint':
      out.bigVarint(value);
      return;
    case 'boolean':
      out.u8(value ? 1 : 0);
      return;
    case 'string':
      out.text(value);
      return;
    default:
      if (!isBytes(value)) throw new TypeError(`field ${field.name} has a value of the wrong type`);
      out.varint(value.length);
      out.bytes(value);
  }
}

function scalar<T>(kind: ScalarKind, number: number, absent: T): Field<T> {
  return {
    number,
    kind,
    absent,
    repeated: false,
    oneof: undefined,
    enumType: undefined,
    message: undefined,
  };
}

export const bytes = (number: number): Field<Uint8Array> => scalar('bytes', number, NO_BYTES);
export const string = (number: number): Field<string> => scalar('string', number, '');
export const bool = (number: number): Field<boolean> => scalar('bool', number, false);
export const int32 = (number: number): Field<number> => scalar('int32', number, 0);
export const uint32 = (number: number): Field<number> => scalar('uint32', number, 0);
/** A 64-bit field decoded as a number, for revisions, counts and sizes. */
export const int64 = (number: number): Field<number> => scalar('int64', number, 0);
export const uint64 = (number: number): Field<number> => scalar('uint64', number, 0);
/** A 64-bit field decoded as a bigint, for ids. */
export const bigInt64 = (number: number): Field<bigint> => scalar('bigInt64', number, 0n);
export const bigUint64 = (number: number): Field<bigint> => scalar('bigUint64', number, 0n);

export function enumeration(number: number, enumType: EnumType): Field<number> {
  return { ...scalar('enum', number, 0), enumType };
}

export function message<T extends object>(number: number, type: () => MessageType<T>): Field<T | undefined> {
  return {
    number,
    kind: 'message',
    absent: undefined,
    repeated: false,
    oneof: undefined,
    enumType: undefined,
    message: type,
  };
}

export function repeated<T>(field: Field<T>): Field<Exclude<T, undefined>[]> {
  const { number, kind, enumType, message: type } = field;
  return { number, kind, enumType, message: type, repeated: true, oneof: undefined, absent: [] };
}

/** Adds a field to a oneof group, in which at most one field is set. */
export function oneof<T>(group: string, field: Field<T>): Field<T | undefined> {
  return { ...field, oneof: group, absent: undefined };
}

/** Creates a message type and infers its TypeScript type from the field table. */
export function messageType<F extends Fields>(name: string, fields: F): MessageType<MessageOf<F>> {
  // TableOf<MessageOf<F>> is equivalent to F, but the compiler cannot prove it.
  const table: unknown = fields;
  return new MessageType<MessageOf<F>>(name, table as TableOf<MessageOf<F>>);
}
