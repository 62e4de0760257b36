/**
 * Codecs that convert typed values to and from bytes, as in `store.withCodec(jsonCodec<T>())`.
 *
 * Invariant: in a store, every codec fails with a KvError, and a decoding error names the key.
 */
import { KvError, messageOf } from '../foundation/errors.ts';
import { userKey } from '../kv/model/keyspace.ts';
import type { EntryCodec } from './requests/operations.ts';
import type { Codec } from './types/store_types.ts';

const strictUtf8 = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });
const LONE_SURROGATE = /\p{Surrogate}/u;
/** Built-in objects that `JSON.stringify` turns into `{}` or an object of indexes. */
const NO_JSON_FORM =
  /^((Weak)?(Map|Set)|Promise|RegExp|Error|Blob|URLSearchParams|Headers|FormData|DataView|.+Array|.*ArrayBuffer|.*(Iterator|Generator))$/;

/**
 * Values are strings, stored as UTF-8.
 * @throws KvError INVALID_ARGUMENT if a value is not a well-formed string or the stored bytes are not UTF-8
 */
export const stringCodec: Codec<string> = {
  encode(value: unknown) {
    if (value instanceof Uint8Array && isUtf8(value)) return value;
    if (typeof value !== 'string')
      throw invalid(`stringCodec takes a string, not ${typeName(value)}: convert it, or use jsonCodec()`);
    if (LONE_SURROGATE.test(value))
      throw invalid('the string has a lone surrogate, which UTF-8 cannot encode: use toWellFormed()');
    return Buffer.from(value, 'utf8');
  },
  decode(bytes) {
    try {
      return strictUtf8.decode(bytes);
    } catch (cause) {
      throw invalid('the value is not UTF-8 text', cause);
    }
  },
};

/**
 * Stores values as JSON. The type `V` is not validated when a value is read.
 * @throws KvError INVALID_ARGUMENT if a value is not serializable or the stored bytes are not JSON
 */
export function jsonCodec<V>(): Codec<V> {
  return {
    encode(value) {
      let text: string | undefined;
      try {
        text = JSON.stringify(value, rejectLoss);
      } catch (cause) {
        throw invalid(`the value is not JSON-serializable: ${messageOf(cause)}`, cause);
      }
      if (text === undefined) throw invalid('the value is not JSON-serializable');
      return Buffer.from(text, 'utf8');
    },
    decode(bytes) {
      try {
        const value: V = JSON.parse(strictUtf8.decode(bytes));
        return value;
      } catch (cause) {
        throw invalid('the stored value is not JSON', cause);
      }
    },
  };
}

/** A replacer that throws where `JSON.stringify` would silently lose data. It runs after `toJSON`. */
function rejectLoss(this: Readonly<Record<string, unknown>>, name: string, value: unknown): unknown {
  let lost: string | undefined;
  if (typeof value === 'number' && !Number.isFinite(value)) lost = String(value);
  else if (typeof value === 'bigint') lost = 'a bigint';
  else if (value === null && typeName(this[name]) === 'Date') lost = 'an invalid Date';
  else if (typeof value === 'object' && NO_JSON_FORM.test(typeName(value)))
    lost = `of type ${typeName(value)}`;
  if (lost === undefined) return value;
  throw new TypeError(`${name === '' ? 'it' : JSON.stringify(name)} is ${lost}; convert it first`);
}

/**
 * Adapts a caller's codec for a store.
 * @throws KvError INVALID_ARGUMENT if it is no codec
 */
export function checkedCodec<V>(codec: Codec<V>): Omit<EntryCodec<V, V>, 'key'> {
  if (typeof codec?.encode !== 'function' && typeof codec?.decode !== 'function')
    throw invalid(
      `a codec must have encode and decode methods, like the result of jsonCodec(); got ${typeName(codec)}`,
    );
  return {
    encode(value) {
      try {
        const encoded = codec.encode(value);
        // An encoder may reuse its buffer for the next value of a batch.
        return encoded instanceof Uint8Array ? Buffer.from(encoded) : encoded;
      } catch (cause) {
        throw cause instanceof KvError
          ? cause
          : invalid(`cannot encode the value: ${messageOf(cause)}`, cause);
      }
    },
    decode(bytes, storedKey) {
      try {
        return codec.decode(bytes);
      } catch (cause) {
        const name = Buffer.from(userKey(storedKey));
        const key = isUtf8(name) ? name.toString() : `base64:${name.toString('base64')}`;
        const message = `the value of ${JSON.stringify(key)} cannot be decoded: ${messageOf(cause)}`;
        const { code = 'INVALID_ARGUMENT', details = {} } = cause instanceof KvError ? cause : {};
        throw new KvError(code, message, { cause, details: { ...details, key } });
      }
    },
  };
}

const isUtf8 = (bytes: Uint8Array): boolean => Buffer.from(Buffer.from(bytes).toString()).equals(bytes);

const typeName = (value: unknown): string =>
  Object.prototype.toString.call(value).slice('[object '.length, -1);

const invalid = (message: string, cause?: unknown): KvError =>
  new KvError('INVALID_ARGUMENT', message, { cause });
