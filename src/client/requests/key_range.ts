/**
 * Converts callers' keys and bounds to stored keys and half-open ranges, and stored keys back to strings or
 * tuples.
 *
 * Invariants:
 * - Results lie within the scope and its size limit. Invalid input throws a descriptive KvError.
 * - An empty range is `undefined`.
 */

import { utf8Slice, writeAscii } from '../../foundation/encoding/byte_views.ts';
import { AFTER_PARTS, STRING_TAG, stringParts } from '../../foundation/encoding/tuple_layout.ts';
import { invalidArgument, KvError } from '../../foundation/errors.ts';
import { isBytes } from '../../foundation/is_object.ts';
import { compareKeys, earlierKey, keyAfter, laterKey } from '../../foundation/record.ts';
import { prefixEnd, SPACE_USER, USER_SPACE_END, USER_SPACE_START, userKey } from '../../kv/model/keyspace.ts';
import type { AnyKey, Key, KeyBounds, KeySelection, Store, Value } from '../types/store_types.ts';
import {
  borrowEncodedTuple,
  decodeTuple,
  decodeTupleFrom,
  encodeTuple,
  isTuple,
  type Tuple,
  tupleText,
} from './tuples.ts';

export interface StoredRange {
  readonly start: Uint8Array;
  readonly end: Uint8Array;
}
export interface SelectedKeys {
  readonly key: Uint8Array;
  /** The exclusive end of the range, or undefined for a single key. */
  readonly end: Uint8Array | undefined;
}

/** The keys that a store or a view can reach. */
export interface KeyScope {
  readonly maxKeyBytes: number;
  /** Set in a view below a prefix. `start` is the stored prefix, which is not itself a key of the view. */
  readonly below?: StoredRange | undefined;
}

/**
 * Returns a key's stored form: the key-space byte, the view's prefix, and the encoded key.
 * @throws KvError INVALID_ARGUMENT, KEY_TOO_LARGE
 */
export function storedKeyOf(input: AnyKey, scope: KeyScope): Uint8Array {
  const key = borrowFlatKey(input);
  checkKey(key, scope.maxKeyBytes);
  if (scope.below === undefined) return withSpaceByte(key);
  const stored = boundAt(key, scope);
  if (compareKeys(stored, scope.below.end) < 0) return stored;
  throw new KvError('INVALID_ARGUMENT', 'a key below a tuple prefix cannot begin with the byte 0xff');
}

/**
 * Returns the stored form of a possibly empty prefix. The node checks its length.
 * @throws KvError INVALID_ARGUMENT
 */
export function storedPrefixOf(prefix: AnyKey, { below }: Pick<KeyScope, 'below'> = {}): Uint8Array {
  return boundAt(prefix, { maxKeyBytes: Number.MAX_SAFE_INTEGER, below });
}

/** Encodes a tuple, and returns any other key unchanged. */
export const flatKey = (key: AnyKey): Key => (isTuple(key) ? encodeTuple(key) : key);

/** Like `flatKey`, for a caller that copies the result at once. */
const borrowFlatKey = (key: AnyKey): Key => (isTuple(key) ? borrowEncodedTuple(key) : key);

/**
 * Returns the stored prefix, and the end of the keys that have it.
 * @throws KvError INVALID_ARGUMENT, KEY_TOO_LARGE
 */
export function prefixRange(prefix: AnyKey, scope: KeyScope): StoredRange {
  const start = boundAt(prefix, scope);
  // The key-space byte is never 0xff, so an all-0xff prefix ends at the end of the user space.
  const end = isTuple(prefix) ? Buffer.concat([start, AFTER_TUPLES]) : (prefixEnd(start) ?? USER_SPACE_END);
  return { start, end: scope.below === undefined ? end : earlierKey(end, scope.below.end) };
}

const AFTER_TUPLES = Buffer.from(AFTER_PARTS, 'latin1');

/** @throws KvError INVALID_ARGUMENT (empty key or wrong type), KEY_TOO_LARGE */
export function checkKey(key: Key, maxKeyBytes: number): void {
  const length = checkBound(key, maxKeyBytes);
  if (length === 0) throw new KvError('INVALID_ARGUMENT', 'the key is empty');
}

/**
 * Validates the type and size of a possibly empty key or bound. Returns its length in bytes, or in UTF-16
 * units for a string.
 */
function checkBound(key: Key, maxKeyBytes: number): number {
  if (typeof key === 'string') {
    // A UTF-16 unit encodes to at most three bytes, so short strings need no byte count.
    if (key.length * 3 > maxKeyBytes && Buffer.byteLength(key) > maxKeyBytes) {
      throw keyTooLarge(Buffer.byteLength(key), maxKeyBytes);
    }
    // All lone surrogates encode to the same UTF-8 bytes, so distinct keys would collide.
    if (!key.isWellFormed())
      throw new KvError('INVALID_ARGUMENT', 'the key contains a lone surrogate, such as half of an emoji');
  } else if (isBytes(key)) {
    if (key.length > maxKeyBytes) throw keyTooLarge(key.length, maxKeyBytes);
  } else {
    throw new KvError(
      'INVALID_ARGUMENT',
      `a key must be a string, a Uint8Array or a tuple, not ${typeof key}`,
    );
  }
  return key.length;
}

/** What every key of a collection contains. */
export const COLLECTION_START = stringParts(['collection']) + STRING_TAG;
const COLLECTION_BYTES = Buffer.from(COLLECTION_START);

/** A test that is cheap enough for every put. collection_keys.ts has the exact one. */
export function mayBeInCollection(key: Key): boolean {
  if (typeof key === 'string') return key.length > COLLECTION_START.length && key.includes(COLLECTION_START);
  for (let at = key.length - COLLECTION_START.length; at >= 0; at--) {
    let matched = 0;
    while (matched < COLLECTION_START.length && key[at + matched] === COLLECTION_BYTES[matched]) matched++;
    if (matched === COLLECTION_START.length) return true;
  }
  return false;
}

function keyTooLarge(sizeBytes: number, limitBytes: number): KvError {
  return new KvError('KEY_TOO_LARGE', `key of ${sizeBytes} bytes, allowed: at most ${limitBytes}`, {
    details: { sizeBytes, limitBytes },
  });
}

/** Up to this length, a loop is faster than the native encoder. */
const MAX_LOOP_UNITS = 40;

function withSpaceByte(key: Key): Uint8Array {
  if (typeof key !== 'string') {
    const stored = Buffer.allocUnsafe(key.length + 1);
    stored[0] = SPACE_USER;
    stored.set(key, 1);
    return stored;
  }
  if (key.length <= MAX_LOOP_UNITS) {
    const ascii = Buffer.allocUnsafe(key.length + 1);
    ascii[0] = SPACE_USER;
    if (writeAscii(key, ascii, 1)) return ascii;
  }
  const stored = Buffer.allocUnsafe(Buffer.byteLength(key) + 1);
  stored[0] = SPACE_USER;
  stored.utf8Write(key, 1, stored.length - 1);
  return stored;
}

/** The names of all bounds. */
const BOUNDS = ['prefix', 'start', 'end', 'gte', 'gt', 'lt', 'lte'] as const;

/**
 * For a call that deletes or grants: a missing bound, such as an unset variable, must not widen its range.
 * @throws KvError INVALID_ARGUMENT
 */
export function requireSelection(selection: KeySelection, call: string): void {
  if (selection.key !== undefined) return;
  if (BOUNDS.every((name) => selection[name] === undefined))
    throw invalidArgument(`${call} needs a range or a key; use { prefix: '' } for all keys`);
  const unset = (['key', ...BOUNDS] as const).find(
    (name) => name in selection && selection[name] === undefined,
  );
  if (unset !== undefined)
    throw invalidArgument(`${unset} is undefined in ${call}: omit it for a range without that bound`);
}

/** @throws KvError INVALID_ARGUMENT, KEY_TOO_LARGE */
function boundAt(input: AnyKey, { maxKeyBytes, below }: KeyScope): Uint8Array {
  const bound = borrowFlatKey(input);
  checkBound(bound, maxKeyBytes);
  if (below === undefined) return withSpaceByte(bound);
  const stored = Buffer.concat([below.start, typeof bound === 'string' ? Buffer.from(bound) : bound]);
  if (stored.length > maxKeyBytes + 1) throw keyTooLarge(stored.length - 1, maxKeyBytes);
  return stored;
}

/**
 * Intersects all bounds into one range of stored keys. Returns undefined if the range is empty.
 * @throws KvError INVALID_ARGUMENT, KEY_TOO_LARGE
 */
export function rangeOf(bounds: KeyBounds, scope: KeyScope): StoredRange | undefined {
  let start = scope.below === undefined ? USER_SPACE_START : keyAfter(scope.below.start);
  let end = scope.below?.end ?? USER_SPACE_END;
  if (bounds.prefix !== undefined) {
    const range = prefixRange(bounds.prefix, scope);
    // As in Deno KV, a tuple prefix selects only longer tuples.
    start = laterKey(isTuple(bounds.prefix) ? keyAfter(range.start) : range.start, start);
    end = range.end;
  }
  if (bounds.start !== undefined) start = laterKey(boundAt(bounds.start, scope), start);
  if (bounds.end !== undefined) end = earlierKey(boundAt(bounds.end, scope), end);
  if (bounds.gte !== undefined) start = laterKey(boundAt(bounds.gte, scope), start);
  if (bounds.gt !== undefined) start = laterKey(keyAfter(boundAt(bounds.gt, scope)), start);
  if (bounds.lt !== undefined) end = earlierKey(boundAt(bounds.lt, scope), end);
  if (bounds.lte !== undefined) end = earlierKey(keyAfter(boundAt(bounds.lte, scope)), end);
  return compareKeys(start, end) < 0 ? { start, end } : undefined;
}

/**
 * Resolves a selection to a single key (no `end`) or a range. Returns undefined for an empty range.
 * @throws KvError INVALID_ARGUMENT, KEY_TOO_LARGE
 */
export function keysOf(selection: KeySelection, scope: KeyScope): SelectedKeys | undefined {
  const { key, end } = selection;
  if (key === undefined) {
    const range = rangeOf(selection, scope);
    return range === undefined ? undefined : { key: range.start, end: range.end };
  }
  const other = BOUNDS.find((name) => name !== 'end' && selection[name] !== undefined);
  if (other !== undefined)
    throw new KvError('INVALID_ARGUMENT', `key cannot be combined with a range: remove key or ${other}`);
  if (end === undefined) return { key: storedKeyOf(key, scope), end: undefined };
  const range = keysOf({ start: key, end }, scope);
  if (range !== undefined) return range;
  // etcd gives an end of '' or '\0' a special meaning, which an empty answer would hide.
  throw new KvError(
    'INVALID_ARGUMENT',
    'the range from key to end is empty; use { start } for a range without an upper bound',
  );
}

/** Like `keysOf`, but a single key becomes a range. */
export function selectedRange(selection: KeySelection, scope: KeyScope): StoredRange | undefined {
  const keys = keysOf(selection, scope);
  return keys === undefined ? undefined : { start: keys.key, end: keys.end ?? keyAfter(keys.key) };
}

/** Longer keys get a newly allocated buffer. */
const MAX_KEY_UNITS = 128;
const MAX_BYTES_PER_UNIT = 3;
const BUFFER_BYTES = 1 + MAX_KEY_UNITS * MAX_BYTES_PER_UNIT;

/** Builds stored keys in one reused buffer, because most reads finish within the call. */
export class KeyBuffer {
  #bytes = Buffer.alloc(BUFFER_BYTES, SPACE_USER);
  #viewsByLength: (Uint8Array | undefined)[] = new Array(BUFFER_BYTES);

  /** Leaves the last key to a read that is still pending. Later keys get a new buffer. */
  detach(): void {
    this.#bytes = Buffer.allocUnsafe(BUFFER_BYTES).fill(SPACE_USER);
    this.#viewsByLength = new Array(BUFFER_BYTES);
  }

  /** Like `storedKeyOf`, but the next call overwrites the result, unless `detach` comes first. */
  storedKey(input: AnyKey, maxKeyBytes: number): Uint8Array {
    const key = borrowFlatKey(input);
    checkKey(key, maxKeyBytes);
    let { length } = key;
    if (length > MAX_KEY_UNITS) return withSpaceByte(key);
    const bytes = this.#bytes;
    if (typeof key !== 'string') bytes.set(key, 1);
    else if (length > MAX_LOOP_UNITS || !writeAscii(key, bytes, 1))
      length = bytes.utf8Write(key, 1, bytes.length - 1);
    this.#viewsByLength[length] ??= new Uint8Array(bytes.buffer, bytes.byteOffset, length + 1);
    return this.#viewsByLength[length]!;
  }
}

/** The option of `open` and `connect` that chooses the type of the keys in results. */
export interface KeyForm {
  /** Set to `'utf8'` to receive keys as strings, or to `'tuple'` for tuples. By default they are bytes. */
  readonly keys?: 'utf8' | 'tuple' | undefined;
}

/** The character that decoders substitute for invalid UTF-8. */
const REPLACEMENT = '\ufffd';

/**
 * Returns a function that gives a store the requested form of keys.
 * @throws KvError INVALID_ARGUMENT
 */
export function keyFormOf({ keys }: KeyForm): (store: Store) => Store<Value, Uint8Array, AnyKey> {
  if (keys === undefined) return (store) => store;
  if (keys === 'utf8') return (store) => store.withTextKeys();
  if (keys === 'tuple') return (store) => store.withTupleKeys();
  throw new KvError('INVALID_ARGUMENT', `keys is ${JSON.stringify(keys)}, allowed: "utf8", "tuple"`);
}

/** @throws KvError UNSUPPORTED if the key is not a tuple */
export function tupleKey(stored: Uint8Array): Tuple {
  const tuple = decodeTupleFrom(stored, 1);
  if (tuple !== undefined) return tuple;
  const message = `the key ${keyText(stored)} is not a tuple: read it through a store with text or byte keys`;
  throw new KvError('UNSUPPORTED', message);
}

/** Formats a stored key for a message. */
export function keyText(stored: Uint8Array): string {
  const bytes = Buffer.from(userKey(stored));
  const text = bytes.toString();
  const isText = bytes.equals(Buffer.from(text));
  const tuple = isText && !/\p{Cc}/u.test(text) ? undefined : decodeTuple(bytes);
  if (tuple !== undefined) return tupleText(tuple);
  return JSON.stringify(isText ? text : `base64:${bytes.toString('base64')}`);
}

/** @throws KvError UNSUPPORTED if the key is not valid UTF-8, because decoding would yield a different key */
export function textKey(stored: Uint8Array): string {
  const text = utf8Slice.call(stored, 1, stored.length);
  if (!text.includes(REPLACEMENT)) return text;
  const bytes = Buffer.from(userKey(stored));
  if (bytes.equals(Buffer.from(text))) return text;
  throw new KvError(
    'UNSUPPORTED',
    `the key with the bytes ${bytes.toString('hex')} is not valid UTF-8: select a prefix without such keys, which collections and queues write, or use a store that returns keys as bytes`,
  );
}
