/** Codecs that convert typed values to and from bytes, as in `store.withCodec(jsonCodec<T>())`. */
import { KvError } from '../errors.ts';
import type { Codec } from './types/store_types.ts';

const strictUtf8 = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

/** Values are strings, stored as UTF-8. */
export const stringCodec: Codec<string> = {
  encode: (value) => Buffer.from(value, 'utf8'),
  decode(bytes) {
    try {
      return strictUtf8.decode(bytes);
    } catch (cause) {
      throw new KvError('INVALID_ARGUMENT', 'the value is not UTF-8 text', { cause });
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
      const text: string | undefined = JSON.stringify(value);
      if (text === undefined) throw new KvError('INVALID_ARGUMENT', 'the value has no JSON form');
      return Buffer.from(text, 'utf8');
    },
    decode(bytes) {
      try {
        const value: V = JSON.parse(strictUtf8.decode(bytes));
        return value;
      } catch (cause) {
        throw new KvError('INVALID_ARGUMENT', 'the stored value is not JSON', { cause });
      }
    },
  };
}
