/**
 * The memory in which a store encodes its puts, in blocks that it reuses. V8 runs a full collection after
 * every few dozen megabytes of new buffers, however short their life.
 *
 * Invariant: a block is reused only after every put in it has succeeded. One that has failed, timed out or
 * been cancelled may still be read, so its block is left to the garbage collector.
 */
import { newBlock, REQUEST_SLAB_BYTES, Slab } from '../../foundation/slab.ts';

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
