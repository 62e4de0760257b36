/**
 * WebAssembly memory for merging tables (assembly/merge.ts). It holds input windows, decoded blocks and the
 * output.
 *
 * Invariants:
 * - Allocation bumps a pointer, and `reset` frees everything at once.
 * - The memory never shrinks, and only this class grows it.
 * - Growth replaces the views, so callers must not keep `bytes` across a call that may allocate.
 *
 * Memories are pooled because V8 does not count shared WebAssembly memory towards GC pressure. Unreferenced
 * memories survive until something else triggers a major GC, so hundreds can accumulate in a thread with a
 * small heap. The cost is their size, so the pool is limited by bytes rather than by count.
 */

import { KvError } from '../../../foundation/errors.ts';
import { BlockChecksum, CHECKSUM_SCRATCH_BYTES } from '../../block_checksum.ts';
import {
  createWasmMemory,
  instantiateWasm,
  WASM_PAGE_BYTES,
  type WasmBuild,
  type WasmExports,
  type WasmMemory,
} from '../../wasm_module.ts';

const FIRST_ADDRESS = WASM_PAGE_BYTES;
const INITIAL_BYTES = 2 * 1024 * 1024;
const MAX_BYTES = 1024 * 1024 * 1024;
const GROWTH_PAGES = 32;
/** Readable and writable padding after each allocation, because copies move eight bytes at a time. */
const SLACK = 64;
/** An idle scan does not keep a memory larger than this. */
const LARGE_BYTES = 16 * 1024 * 1024;

export class MergeMemory {
  readonly memory: WasmMemory;
  readonly exports: WasmExports;
  readonly checksum: BlockChecksum;
  bytes: Uint8Array = new Uint8Array(0);
  words: Uint32Array = new Uint32Array(0);
  floats: Float64Array = new Float64Array(0);
  longs: BigInt64Array = new BigInt64Array(0);
  #top = FIRST_ADDRESS;
  #end = 0;

  /** @throws KvError UNAVAILABLE if the system is out of memory. */
  constructor(build: WasmBuild = 'release') {
    this.memory = createWasmMemory(INITIAL_BYTES, MAX_BYTES);
    this.exports = instantiateWasm(this.memory, build);
    this.checksum = new BlockChecksum(this.exports, FIRST_ADDRESS - CHECKSUM_SCRATCH_BYTES);
    this.#refreshViews();
  }

  get sizeBytes(): number {
    return this.memory.buffer.byteLength;
  }

  /** Whether the memory is too large for several idle scans to keep. */
  get isLarge(): boolean {
    return this.sizeBytes > LARGE_BYTES;
  }

  /**
   * Allocates `length` bytes plus padding and returns the 64-byte aligned address.
   * @throws KvError UNAVAILABLE if the memory cannot grow enough.
   */
  allocate(length: number): number {
    const paddedLength = Math.ceil((length + SLACK) / 64) * 64;
    if (this.#top + paddedLength > this.#end) this.#grow(paddedLength);
    const address = this.#top;
    this.#top += paddedLength;
    return address;
  }

  /** Copies `bytes` into a new allocation and returns its address. */
  put(bytes: Uint8Array): number {
    const address = this.allocate(bytes.length);
    this.bytes.set(bytes, address);
    return address;
  }

  /** Frees all allocations. */
  reset(): void {
    this.#top = FIRST_ADDRESS;
    this.#refreshViews();
  }

  #grow(length: number): void {
    const sizeBytes = this.memory.buffer.byteLength;
    const missing = Math.ceil((this.#top + length - sizeBytes) / WASM_PAGE_BYTES);
    try {
      this.memory.grow(Math.max(missing, GROWTH_PAGES));
    } catch (cause) {
      throw new KvError('UNAVAILABLE', `out of memory: cannot allocate ${length} bytes to merge SSTables`, {
        cause,
      });
    }
    this.#refreshViews();
  }

  #refreshViews(): void {
    const { buffer } = this.memory;
    this.#end = buffer.byteLength;
    this.bytes = new Uint8Array(buffer);
    this.words = new Uint32Array(buffer);
    this.floats = new Float64Array(buffer);
    this.longs = new BigInt64Array(buffer);
  }
}

/** Pool of idle merge memories. When it exceeds its byte limit, it drops the largest first. */
export class MergeMemoryPool {
  readonly #build: WasmBuild;
  readonly #maxIdleBytes: number;
  #idle: MergeMemory[] = [];
  #idleBytes = 0;
  #createdCount = 0;

  constructor(maxIdleBytes: number, build: WasmBuild = 'release') {
    this.#maxIdleBytes = maxIdleBytes;
    this.#build = build;
  }

  get idle(): number {
    return this.#idle.length;
  }
  /** Never more than `maxIdleBytes`. */
  get idleBytes(): number {
    return this.#idleBytes;
  }
  /** Number of memories created so far. V8 may be slow to free those that are not reused. */
  get createdCount(): number {
    return this.#createdCount;
  }

  /** @throws KvError UNAVAILABLE if the system is out of memory. */
  acquire(): MergeMemory {
    const last = this.#idle.pop();
    if (last !== undefined) {
      this.#idleBytes -= last.sizeBytes;
      return last;
    }
    this.#createdCount++;
    return new MergeMemory(this.#build);
  }

  /**
   * Returns a memory to the pool.
   * REQUIRES: the memory is no longer read or written.
   */
  release(memory: MergeMemory): void {
    memory.reset();
    this.#idle.push(memory);
    this.#idleBytes += memory.sizeBytes;
    while (this.#idleBytes > this.#maxIdleBytes) this.#dropLargest();
  }

  clear(): void {
    this.#idle = [];
    this.#idleBytes = 0;
  }

  /** REQUIRES: the pool is not empty. */
  #dropLargest(): void {
    const sizes = this.#idle.map(({ sizeBytes }) => sizeBytes);
    const largest = Math.max(...sizes);
    this.#idle.splice(sizes.lastIndexOf(largest), 1);
    this.#idleBytes -= largest;
  }
}
