/**
 * The memory in which a store encodes its puts, in blocks that it reuses. V8 runs a full collection after
 * every few dozen megabytes of new buffers, however short their life.
 *
 * Invariant: a block is reused only after every put in it has succeeded. One that has failed, timed out or
 * been cancelled may still be read, so its block is left to the garbage collector.
 */
import { REQUEST_SLAB_BYTES } from '../../foundation/slab.ts';

const MAX_SHARED_BYTES = REQUEST_SLAB_BYTES / 16;
const MAX_FREE_BLOCKS = 8;

interface Block {
  readonly buffer: ArrayBuffer;
  /** The unreleased puts, and one more while the block is being filled. */
  holders: number;
  readonly release: () => void;
}

export class PutMemory {
  /** Releases the latest allocation. Call it at most once. Undefined if that memory is not reused. */
  release: (() => void) | undefined;
  readonly #free: Block[] = [];
  #block: Block | undefined;
  #usedBytes = 0;

  /** Returns uninitialized bytes that start at a multiple of eight. */
  allocate(length: number): Uint8Array {
    this.release = undefined;
    if (length > MAX_SHARED_BYTES) return new Uint8Array(Buffer.allocUnsafeSlow(length).buffer);
    if (this.#block === undefined || this.#usedBytes + length > REQUEST_SLAB_BYTES) {
      this.#block?.release();
      this.#block = this.#free.pop() ?? this.#newBlock();
      this.#block.holders = 1;
      this.#usedBytes = 0;
    }
    const at = this.#usedBytes;
    this.#usedBytes = (at + length + 7) & ~7;
    this.#block.holders++;
    this.release = this.#block.release;
    return new Uint8Array(this.#block.buffer, at, length);
  }

  #newBlock(): Block {
    const block: Block = {
      buffer: Buffer.allocUnsafeSlow(REQUEST_SLAB_BYTES).buffer,
      holders: 0,
      release: () => {
        if (--block.holders === 0 && this.#free.length < MAX_FREE_BLOCKS) this.#free.push(block);
      },
    };
    return block;
  }
}
