/**
 * Allocates small byte arrays from larger blocks, because an ArrayBuffer costs more than copying a kilobyte.
 *
 * Invariants: every array starts at a multiple of eight; memory is never handed out twice, unless
 * `nextBlock` returns a block again. An array that stays referenced keeps its whole block alive.
 */
import { copyBytes } from './byte_views.ts';
import { isBorrowed, type StoredRecord, withBytes } from './record.ts';

/** The block size for values that callers may retain for a long time. */
export const VALUE_SLAB_BYTES = 32 * 1024;
/** The block size for bytes that live only as long as one request. */
export const REQUEST_SLAB_BYTES = 128 * 1024;

export const newBlock = (bytes: number): ArrayBuffer => Buffer.allocUnsafeSlow(bytes).buffer;

export class Slab {
  readonly #blockBytes: number;
  readonly #nextBlock: (bytes: number) => ArrayBuffer;
  #block = new ArrayBuffer(0);
  #usedBytes: number;

  constructor(blockBytes: number, nextBlock = newBlock) {
    this.#nextBlock = nextBlock;
    this.#blockBytes = blockBytes;
    this.#usedBytes = blockBytes;
  }

  /** More than a sixteenth of a block gets its own ArrayBuffer. */
  sharesBlock(length: number): boolean {
    return length <= this.#blockBytes >>> 4;
  }

  /** Returns uninitialized bytes. */
  allocate(length: number): Uint8Array {
    if (!this.sharesBlock(length)) return new Uint8Array(newBlock(length));
    if (this.#usedBytes + length >= this.#blockBytes) {
      this.#block = this.#nextBlock(this.#blockBytes);
      this.#usedBytes = 0;
    }
    const at = this.#usedBytes;
    this.#usedBytes = (at + length + 7) & ~7;
    return new Uint8Array(this.#block, at, length);
  }

  copyShared(bytes: Uint8Array): Uint8Array {
    const copy = this.allocate(bytes.length);
    copyBytes(bytes, copy, 0);
    return copy;
  }

  /** Returns a scanned record, or a copy if it is borrowed. Its key and value come from the same source. */
  own(record: StoredRecord): StoredRecord {
    if (!isBorrowed(record.key)) return record;
    return withBytes(record, this.copy(record.key), this.copyShared(record.value));
  }

  copy(bytes: Uint8Array): Uint8Array {
    const copy = this.allocate(bytes.length);
    copy.set(bytes);
    return copy;
  }
}
