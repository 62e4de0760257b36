/**
 * Allocates small byte arrays from larger blocks, because an ArrayBuffer costs more than copying a kilobyte.
 *
 * Invariants: every array starts at a multiple of eight; memory is never handed out twice, unless
 * `nextBlock` returns a block again. An array that stays referenced keeps its whole block alive.
 */

import { isBorrowed, type StoredRecord, withBytes } from '../record.ts';
import { BufferView, copyBytes } from './byte_views.ts';

/** The block size for values that callers may retain for a long time. */
export const VALUE_SLAB_BYTES = 32 * 1024;
/** The block size for bytes that live only as long as one request. */
export const REQUEST_SLAB_BYTES = 128 * 1024;

const newBlock = (bytes: number): ArrayBuffer => Buffer.allocUnsafeSlow(bytes).buffer;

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
    const at = this.#reserve(length);
    return new Uint8Array(this.#block, at, length);
  }

  /** Like `allocate`, for bytes that a store returns. Making a Buffer of them later costs a second view. */
  allocateBuffer(length: number): Buffer {
    if (!this.sharesBlock(length)) return Buffer.allocUnsafeSlow(length);
    const at = this.#reserve(length);
    return new BufferView(this.#block, at, length);
  }

  #reserve(length: number): number {
    if (this.#usedBytes + length >= this.#blockBytes) {
      this.#block = this.#nextBlock(this.#blockBytes);
      this.#usedBytes = 0;
    }
    const at = this.#usedBytes;
    this.#usedBytes = (at + length + 7) & ~7;
    return at;
  }

  copyShared(bytes: Uint8Array, copy = this.allocate(bytes.length)): Uint8Array {
    copyBytes(bytes, copy, 0);
    return copy;
  }

  /** Returns a scanned record, or a copy if it is borrowed. Its key and value come from the same source. */
  own(record: StoredRecord): StoredRecord {
    if (!isBorrowed(record.key)) return record;
    const { key, value } = record;
    return withBytes(record, this.copy(key), this.copyShared(value, this.allocateBuffer(value.length)));
  }

  copy(bytes: Uint8Array): Uint8Array {
    const copy = this.allocate(bytes.length);
    copy.set(bytes);
    return copy;
  }
}

const MAX_FREE_BLOCKS = 8;

interface Block {
  readonly buffer: ArrayBuffer;
  /** The unreleased puts, and one more while the block is being filled. */
  holders: number;
  readonly release: () => void;
}

/**
 * The memory in which a store encodes its puts, in blocks that it reuses. V8 runs a full collection after
 * every few dozen megabytes of new buffers, however short their life.
 *
 * Invariant: a block is reused only after every put in it has succeeded. One that has failed, timed out or
 * been cancelled may still be read, so its block is left to the garbage collector.
 */
export class PutMemory {
  /** Releases the latest allocation. Call it at most once. Undefined if that memory is not reused. */
  release: (() => void) | undefined;
  readonly #free: Block[] = [];
  #block: Block | undefined;
  readonly #slab = new Slab(REQUEST_SLAB_BYTES, () => this.#nextBlock());

  /** Returns uninitialized bytes that start at a multiple of eight. */
  allocate(length: number): Uint8Array {
    const bytes = this.#slab.allocate(length);
    const block = this.#slab.sharesBlock(length) ? this.#block : undefined;
    if (block !== undefined) block.holders++;
    this.release = block?.release;
    return bytes;
  }

  #nextBlock(): ArrayBuffer {
    this.#block?.release();
    this.#block = this.#free.pop() ?? this.#newBlock();
    this.#block.holders = 1;
    return this.#block.buffer;
  }

  #newBlock(): Block {
    const block: Block = {
      buffer: newBlock(REQUEST_SLAB_BYTES),
      holders: 0,
      release: () => {
        if (--block.holders === 0 && this.#free.length < MAX_FREE_BLOCKS) this.#free.push(block);
      },
    };
    return block;
  }
}
