/**
 * The keys of a collection, below `['collection', name]` (docs/internals/formats/collection.md).
 *
 *     ['backfill', index]              the last id that the backfill has covered, or null
 *     ['index', index, ...value]       id, in a unique index
 *     ['index', index, ...value, id]   id, in a plain index
 *     ['indexes']                      the registry (registry.ts)
 *     ['migration', name]              the last id that a migration has covered, or true
 *     ['pending', index]               true, while the index may have marks
 *     ['pending', index, ...id]        a mark: the record's entries may be wrong (rules.ts)
 *     ['record', ...id]                the value
 *
 * Keys are Latin-1 text here, one character for each byte, which sorts as the keys do.
 */

import { borrowEncodedTuple, decodeTuple, encodeTuple, type KeyPart } from '../../client/requests/tuples.ts';
import { describe } from '../../client/rich_codec.ts';
import { nameOf } from '../../foundation/encoding/byte_views.ts';
import { STRING_TAG, stringParts } from '../../foundation/encoding/tuple_layout.ts';
import { invalidArgument, KvError } from '../../foundation/errors.ts';
import type { AnyId, Id } from './types.ts';

/** These keep the key of an entry within the default limit. */
export const MAX_PARTS = 8;
const MAX_TEXT_BYTES = 1024;
const PLAIN_TEXT = /^[ -~]*$/;
const double = new DataView(new ArrayBuffer(8));

export interface KeyRange {
  readonly start: string;
  readonly end: string;
}

export const bytesOf = (key: string): Uint8Array => Buffer.from(key, 'latin1');
export const partsOf = (encoded: string): KeyPart[] | undefined => decodeTuple(bytesOf(encoded));

export const encodedPart = (part: KeyPart): string =>
  encodedIfPlain(part) ?? nameOf(borrowEncodedTuple([part]));

/** Encodes the usual id or value, which needs no further check. Returns undefined for any other. */
export function encodedIfPlain(part: unknown): string | undefined {
  if (typeof part === 'string')
    return part.length <= MAX_TEXT_BYTES && PLAIN_TEXT.test(part) ? `${STRING_TAG}${part}\0` : undefined;
  if (typeof part !== 'number' || !(part > 0 && part < Number.POSITIVE_INFINITY)) return undefined;
  double.setFloat64(0, part);
  const [a, b] = [double.getUint32(0) | 0x80000000, double.getUint32(4)];
  return String.fromCharCode(
    0x21,
    a >>> 24,
    (a >>> 16) & 255,
    (a >>> 8) & 255,
    a & 255,
    b >>> 24,
    (b >>> 16) & 255,
    (b >>> 8) & 255,
    b & 255,
  );
}

/** @throws KvError KEY_TOO_LARGE, INVALID_ARGUMENT */
export function checkParts(parts: readonly unknown[], what: string): void {
  if (parts.length === 0 || parts.length > MAX_PARTS)
    throw invalidArgument(`${what} has ${parts.length} parts, allowed: 1 to ${MAX_PARTS}`);
  let bytes = 0;
  for (const part of parts) {
    if (typeof part !== 'string') continue;
    // Every index would measure a huge text again.
    if (part.length > 4 * MAX_TEXT_BYTES) throw tooLong(what, `at least ${part.length}`);
    if (!part.isWellFormed()) throw invalidArgument(`${what} has a lone surrogate`);
    bytes += Buffer.byteLength(part);
  }
  if (bytes > MAX_TEXT_BYTES) throw tooLong(what, String(bytes));
}

const tooLong = (what: string, bytes: string): KvError =>
  new KvError('KEY_TOO_LARGE', `${what} has ${bytes} bytes, allowed: at most ${MAX_TEXT_BYTES}`);

const isIdPart = (part: unknown): part is Id => typeof part === 'string' || Number.isFinite(part);

/** An id with its form in keys. */
export class RecordId {
  readonly id: AnyId;
  readonly encoded: string;

  private constructor(id: AnyId, encoded: string) {
    this.id = id;
    this.encoded = encoded;
  }

  /** REQUIRES: at least one part. */
  static #of(parts: readonly Id[]): RecordId {
    // As a key, -0 would differ from 0.
    const normal = parts.map((part) => (part === 0 ? 0 : part));
    return new RecordId(normal.length === 1 ? normal[0]! : normal, nameOf(borrowEncodedTuple(normal)));
  }

  /** @throws KvError INVALID_ARGUMENT, KEY_TOO_LARGE */
  static checked(id: unknown, what = 'the id'): RecordId {
    const plain = encodedIfPlain(id);
    if (plain !== undefined) return new RecordId(id as Id, plain);
    const parts: readonly unknown[] = Array.isArray(id) ? [...id] : [id];
    if (!parts.every(isIdPart)) {
      const wrong = describe(parts.find((part) => !isIdPart(part)));
      const found = Array.isArray(id) ? `has ${wrong} as a part` : `is ${wrong}`;
      throw invalidArgument(`${what} ${found}, allowed: a string, a finite number, or an array of those`);
    }
    checkParts(parts, what);
    return RecordId.#of(parts);
  }

  /** Returns undefined for what no collection has stored. */
  static stored(id: unknown): RecordId | undefined {
    const plain = encodedIfPlain(id);
    if (plain !== undefined) return new RecordId(id as Id, plain);
    const parts: readonly unknown[] = Array.isArray(id) ? id : [id];
    const isValid = (part: unknown): part is Id =>
      typeof part === 'string' ? part.isWellFormed() : Number.isFinite(part) && !Object.is(part, -0);
    return parts.length > 0 && parts.every(isValid) ? RecordId.#of(parts) : undefined;
  }

  /** One part, so that the key of an entry shows where its value ends. */
  get inEntry(): string {
    return typeof this.id === 'object' ? encodedPart(encodeTuple(this.id)) : this.encoded;
  }

  get json(): string {
    return JSON.stringify(this.id);
  }
}

export class CollectionKeys {
  readonly name: string;
  /** The stored form of `['collection', name]`, after a view's own prefix. */
  readonly prefix: string;
  readonly records: string;
  readonly registry: string;

  constructor(name: string, prefix: string) {
    this.name = name;
    this.prefix = prefix;
    this.records = this.key('record');
    this.registry = this.key('indexes');
  }

  key(...parts: readonly string[]): string {
    return this.prefix + parts.map(encodedPart).join('');
  }

  record(id: RecordId): string {
    return this.records + id.encoded;
  }
}

/** Returns the id at the end of a record's or a mark's key. */
export const idAfter = (prefix: string, key: Uint8Array): RecordId | undefined =>
  RecordId.stored(decodeTuple(key.subarray(prefix.length)));

/** A key that a collection's rules cover. */
export type CollectionKey = { readonly keys: CollectionKeys } & (
  | { readonly section: 'record'; readonly id: RecordId }
  | { readonly section: 'indexes' }
  | { readonly section: 'index' | 'pending' | 'backfill'; readonly index: string; readonly rest: KeyPart[] }
);

const START = Buffer.from(stringParts(['collection']) + STRING_TAG);

/** Yields each collection that a stored key may lie in, with the parts that follow its name. */
export function* collectionsAround(key: Uint8Array): Generator<readonly [CollectionKeys, KeyPart[]]> {
  const { indexOf } = Buffer.prototype;
  // A view's prefix, an id or the name of a collection may be "collection", too.
  for (let at = indexOf.call(key, START); at >= 0; at = indexOf.call(key, START, at + 1)) {
    const [, name, ...parts] = decodeTuple(key.subarray(at)) ?? [];
    if (typeof name !== 'string') continue;
    const prefix = nameOf(key.subarray(0, at + START.length - 1)) + encodedPart(name);
    yield [new CollectionKeys(name, prefix), parts];
  }
}

/** Recognizes a stored key of any collection, below any prefix. */
export function collectionKeyOf(key: Uint8Array): CollectionKey | undefined {
  for (const [keys, [section, ...parts]] of collectionsAround(key)) {
    const [index, ...rest] = parts;
    const id = section === 'record' ? RecordId.stored(parts) : undefined;
    if (id !== undefined) return { keys, section: 'record', id };
    if (section === 'indexes' && parts.length === 0) return { keys, section };
    if ((section === 'index' || section === 'pending' || section === 'backfill') && typeof index === 'string')
      return { keys, section, index, rest };
  }
  return undefined;
}
