/**
 * Codecs that convert typed values to and from bytes, as in `store.withCodec(jsonCodec<T>())`.
 *
 * Invariant: in a store, every codec fails with a KvError, and a decoding error names the key.
 */

import { isError, KvError, messageOf } from '../foundation/errors.ts';
import { hasProperty, isBytes, propertyOf } from '../foundation/is_object.ts';
import { Warnings } from '../foundation/warnings.ts';
import { userKey } from '../kv/model/keyspace.ts';
import type { EntryCodec } from './requests/operations.ts';
import { escaped, isPlain, isWrapped, revived, typeName, wrapped } from './stored_value.ts';
import type { Codec } from './types/store_types.ts';

export { typeName };

const strictUtf8 = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });
/** Built-in objects whose whole content `JSON.stringify` drops. */
const EMPTIED =
  /^(Map|Set|Promise|Blob|File|URLSearchParams|Headers|FormData|DataView|.*ArrayBuffer|.*(Iterator|Generator))$/;
/** Built-in objects of which it keeps only the enumerable properties. */
const FLATTENED = /^(Weak(Map|Set)|RegExp|Error|.+Array)$/;
/** Leads from a built-in encoder to its variant that alters no value. Each bundle has its own encoders. */
const EXACT = Symbol.for('kvorum.exactEncoder');
/** Marks the encoder of `richCodec`. */
export const RICH = Symbol.for('kvorum.richEncoder');
export const isRich = (codec: unknown): boolean => hasProperty(propertyOf(codec, 'encode'), RICH);
const JSON_ENCODER = Symbol.for('kvorum.jsonEncoder');
export const isJson = (codec: unknown): boolean => hasProperty(propertyOf(codec, 'encode'), JSON_ENCODER);
/** Marks the encoder of a store whose codec is the application's own. */
const CUSTOM = Symbol.for('kvorum.customEncoder');
const warnings = new Warnings('KVORUM_ALTERED_VALUE');
const skippedCodecs = new Warnings('KVORUM_SKIPPED_CODEC');

/** For a layer with a stored format of its own. The codec that it skips may be there to encrypt. */
export function warnOfSkippedCodec(codec: unknown, layer: string): void {
  if (!hasProperty(propertyOf(codec, 'encode'), CUSTOM)) return;
  skippedCodecs.warnOnce(
    layer,
    `${layer} does not use the store's codec, so its values are stored unencrypted even if that codec ` +
      'encrypts; to accept this, give it store.withCodec(jsonCodec())',
  );
}

/** Is told of a value that will be read back as another one. */
type OnAltered = (subject: string, problem: string) => void;

const reject: OnAltered = (_, problem) => {
  throw invalid(problem);
};
const warn: OnAltered = (subject, problem) =>
  warnings.warnOnce(subject, `${problem}; strict: true rejects such values`);

function encoderOf(encode: (value: unknown, onAltered: OnAltered) => Uint8Array) {
  const exact = (value: unknown): Uint8Array => encode(value, reject);
  return Object.assign((value: unknown): Uint8Array => encode(value, warn), { [EXACT]: exact });
}

/** Returns a codec that rejects the values which a built-in codec alters with a warning. */
export function exactCodec<V>(codec: Codec<V>): Codec<V> {
  const encode = propertyOf(codec.encode, EXACT) as Codec<V>['encode'] | undefined;
  return encode === undefined ? codec : { encode, decode: (bytes) => codec.decode(bytes) };
}

/**
 * Values are strings, stored as UTF-8. A lone surrogate becomes U+FFFD with a warning, or is rejected if the
 * store is strict.
 * @throws KvError INVALID_ARGUMENT if a value is no string or bytes, or the stored bytes are not UTF-8
 */
export const stringCodec: Codec<string> = {
  encode: encoderOf(encodeText),
  decode(bytes) {
    try {
      return strictUtf8.decode(bytes);
    } catch (cause) {
      throw invalid('the value is not UTF-8 text', cause);
    }
  },
};

function encodeText(value: unknown, onAltered: OnAltered): Uint8Array {
  if (typeof value === 'string') {
    if (!value.isWellFormed())
      onAltered(
        'surrogate',
        'the string has a lone surrogate, which UTF-8 cannot encode: use toWellFormed()',
      );
    return Buffer.from(value, 'utf8');
  }
  if (isBytes(value) && isUtf8(value)) return value;
  const type = typeName(value);
  const problem = `stringCodec takes a string, not ${type}: convert it, or use jsonCodec()`;
  const bytes = bytesOf(value);
  if (bytes === undefined) throw invalid(problem);
  onAltered(`${type} as text`, problem);
  return bytes;
}

/** Returns the bytes of an object that stands for a string or for bytes. */
function bytesOf(value: unknown): Uint8Array | undefined {
  if (isBytes(value)) return value;
  if (typeName(value) === 'ArrayBuffer') return new Uint8Array(value as ArrayBuffer);
  if (Array.isArray(value))
    return value.every((one) => one === (Number(one) & 0xff)) ? Buffer.from(value) : undefined;
  // Its `valueOf` throws.
  if (typeName(value).startsWith('Temporal.')) return undefined;
  const object = value as { [Symbol.toPrimitive]?(hint: string): unknown } | null | undefined;
  const text = object?.[Symbol.toPrimitive]?.('string') ?? object?.valueOf?.();
  return typeof text === 'string' ? Buffer.from(text, 'utf8') : undefined;
}

/** What `jsonCodec` has read with rich types. A value that holds any of it is stored with its types. */
let readAsRich: WeakSet<object> | undefined;

function noteRich(part: object): void {
  readAsRich ??= new WeakSet();
  readAsRich.add(part);
}

/** Lets the result of an update keep its types even if it shares no object with the old value. */
export function inheritTypes(old: unknown, value: unknown): void {
  if (readAsRich?.has(old as object) && typeof value === 'object' && value !== null) noteRich(value);
}

function holdsRich(value: unknown, rich: WeakSet<object>): boolean {
  const parts = new Set([value]);
  for (const part of parts) {
    if (rich.has(part as object)) return true;
    if (Array.isArray(part) || isPlain(part))
      for (const one of Object.values(part)) if (typeof one === 'object') parts.add(one);
  }
  return false;
}

const encodeJson = Object.assign(encoderOf(jsonBytesOf), { [JSON_ENCODER]: true });

function jsonBytesOf(value: unknown, onAltered: OnAltered): Uint8Array {
  let text: string | undefined;
  try {
    const stored = readAsRich && holdsRich(value, readAsRich) ? wrapped(value) : escaped(value);
    text = JSON.stringify(stored, function (this: Readonly<Record<string, unknown>>, name, part: unknown) {
      if (typeof part !== 'string') checkJsonPart(this, name, part, onAltered);
      else if (this[name] !== part) warnOfTime(typeName(this[name]), name);
      return part;
    });
  } catch (cause) {
    throw cause instanceof KvError
      ? cause
      : invalid(`the value is not JSON-serializable: ${messageOf(cause)}`, cause);
  }
  if (text === undefined) throw invalid('the value is not JSON-serializable');
  return Buffer.from(text, 'utf8');
}

/**
 * Stores values as JSON. The type `V` is not validated when a value is read. A value that JSON alters, such
 * as NaN or an Error, causes a warning, or is rejected if the store is strict. A value of `richCodec` is
 * read with its types, and keeps them when it is updated.
 * @throws KvError INVALID_ARGUMENT if a value is not serializable or would lose its content, as a Map does,
 * or if the stored bytes are not JSON
 */
export function jsonCodec<V>(): Codec<V> {
  return {
    encode: encodeJson,
    decode(bytes) {
      const json = parseJson(bytes);
      return (isWrapped(json) ? revived(json, noteRich) : json) as V;
    },
  };
}

/** @throws KvError INVALID_ARGUMENT */
export function parseJson(bytes: Uint8Array): unknown {
  try {
    return JSON.parse(strictUtf8.decode(bytes));
  } catch (cause) {
    throw invalid('the stored value is not JSON', cause);
  }
}

/** Finds what `JSON.stringify` would silently alter or lose. It sees `value` after `toJSON`. */
function checkJsonPart(
  owner: Readonly<Record<string, unknown>>,
  name: string,
  value: unknown,
  onAltered: OnAltered,
): void {
  let what: string | undefined;
  let isLost = false;
  if (typeof value === 'number') what = Number.isFinite(value) ? undefined : String(value);
  else if (typeof value === 'bigint') throw new TypeError(`${partName(name)} is a bigint; convert it first`);
  else if (value === null) what = typeName(owner[name]) === 'Date' ? 'an invalid Date' : undefined;
  else if (typeof value === 'object') {
    const type = typeName(value);
    if (EMPTIED.test(type)) isLost = Reflect.get(value, 'size') !== 0;
    else if (!FLATTENED.test(type)) return;
    what = `of type ${type}`;
  }
  if (what === undefined) return;
  const problem = `JSON cannot represent the value: ${partName(name)} is ${what}; convert it first`;
  (isLost ? reject : onAltered)(what, problem);
}

/** Even a strict store takes a Date or a Temporal value, because many programs expect its text. */
function warnOfTime(type: string, name: string): void {
  if (type !== 'Date' && !type.startsWith('Temporal.')) return;
  const remedy =
    type === 'Date'
      ? 'call toISOString() to say that you mean it, or use richCodec()'
      : `call toString() to say that you mean it, and read it with ${type}.from()`;
  warnings.warnOnce(
    type,
    `JSON stores a ${type} as text, and ${partName(name)} will be read as a string: ${remedy}`,
  );
}

const partName = (name: string): string => (name === '' ? 'it' : JSON.stringify(name));

/**
 * Adapts a caller's codec for a store.
 * @throws KvError INVALID_ARGUMENT if it is no codec
 */
export function checkedCodec<V>(given: Codec<V>, strict?: boolean): Omit<EntryCodec<V, V>, 'key'> {
  if (typeof given?.encode !== 'function' && typeof given?.decode !== 'function')
    throw invalid(
      `a codec must have encode and decode methods, like the result of jsonCodec(); got ${typeName(given)}`,
    );
  const codec = strict ? exactCodec(given) : given;
  const encode = (value: V): Uint8Array => {
    try {
      const encoded = codec.encode(value);
      // An encoder may reuse its buffer for the next value of a batch.
      return isBytes(encoded) ? Buffer.from(encoded) : encoded;
    } catch (cause) {
      throw cause instanceof KvError ? cause : invalid(`cannot encode the value: ${messageOf(cause)}`, cause);
    }
  };
  if (isRich(given)) Object.assign(encode, { [RICH]: true });
  else if (!hasProperty(given.encode, EXACT)) Object.assign(encode, { [CUSTOM]: true });
  return {
    encode,
    decode(bytes, storedKey) {
      try {
        return codec.decode(bytes);
      } catch (cause) {
        const name = Buffer.from(userKey(storedKey));
        const key = isUtf8(name) ? name.toString() : `base64:${name.toString('base64')}`;
        const message = `the value of ${JSON.stringify(key)} cannot be decoded: ${messageOf(cause)}`;
        const { code = 'INVALID_ARGUMENT', details = {} } = cause instanceof KvError ? cause : {};
        throw alsoInstanceOf(cause, new KvError(code, message, { cause, details: { ...details, key } }));
      }
    },
  };
}

const isUtf8 = (bytes: Uint8Array): boolean => Buffer.from(Buffer.from(bytes).toString()).equals(bytes);

const invalid = (message: string, cause?: unknown): KvError =>
  alsoInstanceOf(cause, new KvError('INVALID_ARGUMENT', message, { cause }));

/**
 * Lets a caller catch a codec's error by its class and read its fields. The result stays a KvError, which
 * `instanceof` recognizes by its brand.
 */
function alsoInstanceOf(cause: unknown, error: KvError): KvError {
  return isError(cause) ? Object.setPrototypeOf(error, cause) : error;
}
