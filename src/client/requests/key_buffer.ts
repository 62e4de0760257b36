/** Builds stored keys in one reused buffer, because most reads finish within the call. */
import { SPACE_USER } from '../../kv/model/keyspace.ts';
import type { Key } from '../types/store_types.ts';
import { checkKey, storedKeyOf } from './key_range.ts';

/** Longer keys get a newly allocated buffer. */
const MAX_KEY_UNITS = 128;
const MAX_BYTES_PER_UNIT = 3;
const BUFFER_BYTES = 1 + MAX_KEY_UNITS * MAX_BYTES_PER_UNIT;

export class KeyBuffer {
  #bytes = Buffer.alloc(BUFFER_BYTES, SPACE_USER);
  #viewsByLength: (Uint8Array | undefined)[] = new Array(BUFFER_BYTES);

  /** Leaves the last key to a read that is still pending. Later keys get a new buffer. */
  detach(): void {
    this.#bytes = Buffer.allocUnsafe(BUFFER_BYTES).fill(SPACE_USER);
    this.#viewsByLength = new Array(BUFFER_BYTES);
  }

  /** Like `storedKeyOf`, but the next call overwrites the result, unless `detach` comes first. */
  storedKey(key: Key, maxKeyBytes: number): Uint8Array {
    checkKey(key, maxKeyBytes);
    let { length } = key;
    if (length > MAX_KEY_UNITS) return storedKeyOf(key, maxKeyBytes);
    const bytes = this.#bytes;
    if (typeof key === 'string') length = bytes.utf8Write(key, 1, bytes.length - 1);
    else bytes.set(key, 1);
    this.#viewsByLength[length] ??= new Uint8Array(bytes.buffer, bytes.byteOffset, length + 1);
    return this.#viewsByLength[length]!;
  }
}
