/**
 * Shared WebAssembly memory for point reads, one per tree. It holds the metadata of open tables, the cached
 * blocks and one scratch area per thread (docs/internals/formats/table_memory.md). Any thread reads it
 * through `TableViews`. One thread writes it through `TableMemory`.
 *
 *     0         65536    69632                                           end
 *     | statics | header | arena: units of 256 B   |
 *
 * The header holds the epoch words (threads/retired_memory.ts), and at offset 4 the published version (u32).
 *
 * Reclamation is epoch-based. A reader enters an epoch and then loads the published version. Retired memory
 * is reused only when no reader can still see it. The writer needs an epoch only for a range, which loads
 * blocks while it reads others.
 *
 * Invariants:
 * - Only this file creates the whole-memory views.
 * - Growing the memory creates a new buffer object. Old views stay valid for the range they cover.
 * - At least one page follows the arena, so eight-byte loads may run past its end.
 */
import { KvError } from '../../../foundation/errors.ts';
import { CHECKSUM_SCRATCH_BYTES } from '../../block_checksum.ts';
import { epochWords, ReaderPin, RetiredMemory } from '../../threads/retired_memory.ts';
import {
  createWasmMemory,
  instantiateWasm,
  WASM_PAGE_BYTES,
  type WasmBuild,
  type WasmExports,
  type WasmMemory,
} from '../../wasm_module.ts';
import { ExtentAllocator } from './extent_allocator.ts';

const HEADER = 65536;
const VERSION_WORD = (HEADER + 4) >>> 2;
export const MAX_READERS = 62;
const ARENA = HEADER + 4096;
export const UNIT_BYTES = 256;
const UNIT_SHIFT = 8;
const GROWTH_BYTES = 4 * 1024 * 1024;
/** Addresses stay below 2 GiB, so that they never turn negative. */
const ADDRESS_LIMIT = 2 ** 31 - WASM_PAGE_BYTES;

/**
 * Layout of a thread's scratch area: the part that assembly/table_lookup.ts defines, followed by buffers that
 * JavaScript fills.
 */
/**
 * Cache fill requests: a count of the blocks that the thread read from files, followed by a ring of their
 * index entry addresses.
 */
export const SCRATCH_FILL_RING = 1024;
export const FILL_RING_SLOTS = 256;
export const SCRATCH_KEY = 4096;
/** Maximum length of a search key. No stored key is longer. */
export const MAX_KEY_BYTES = 65536 + 64;
/** Buffer for the payload of an uncached block. */
export const SCRATCH_FRAME = 143360;
/** Buffer for a block's on-disk bytes. */
export const SCRATCH_STORED = 225280;
/** Capacity of each of the two block buffers. */
export const SCRATCH_BLOCK_BYTES = 81920 - 64;
export const SCRATCH_CHECKSUM = 307200;
export const SCRATCH_BYTES = SCRATCH_CHECKSUM + CHECKSUM_SCRATCH_BYTES;

/** One thread's typed array views and WebAssembly instance for the table memory. */
export class TableViews {
  readonly memory: WasmMemory;
  readonly wasm: WasmExports;
  u8: Uint8Array;
  u32: Uint32Array;
  i32: Int32Array;
  f64: Float64Array;
  i64: BigInt64Array;

  constructor(memory: WasmMemory, build: WasmBuild) {
    this.memory = memory;
    this.wasm = instantiateWasm(memory, build);
    const { buffer } = memory;
    this.u8 = new Uint8Array(buffer);
    this.u32 = new Uint32Array(buffer);
    this.i32 = new Int32Array(buffer);
    this.f64 = new Float64Array(buffer);
    this.i64 = new BigInt64Array(buffer);
  }

  /**
   * Recreates the views if the memory has grown, possibly on another thread. Call when an address is past
   * their end.
   */
  refresh(): void {
    const { buffer } = this.memory;
    if (buffer.byteLength === this.u8.byteLength) return;
    this.u8 = new Uint8Array(buffer);
    this.u32 = new Uint32Array(buffer);
    this.i32 = new Int32Array(buffer);
    this.f64 = new Float64Array(buffer);
    this.i64 = new BigInt64Array(buffer);
  }

  /**
   * Returns the address of the published version, or 0 if there is none. Reader threads must be inside an
   * epoch.
   */
  publishedVersion(): number {
    return Atomics.load(this.u32, VERSION_WORD);
  }

  /**
   * Returns a reader's epoch guard. Memory reachable from the published version is not reused between its
   * `enter` and `leave`.
   */
  epochOf(reader: number): ReaderPin {
    return new ReaderPin(this.epochWords(), reader);
  }

  protected epochWords(): Int32Array {
    return new Int32Array(this.memory.buffer, HEADER, epochWords(MAX_READERS));
  }
}

/** The resources assigned to one reader thread. */
export interface ReaderSlot {
  /** Index of the thread's epoch word. */
  readonly reader: number;
  /** Address of the thread's scratch area. */
  readonly scratch: number;
}

/** The writer's side: allocation, publication, and freeing retired memory. */
export class TableMemory extends TableViews {
  readonly #units = new ExtentAllocator();
  readonly maximumBytes: number;
  /** Frees some memory for an allocation that must not fail. Returns false if nothing is left to free. */
  onOutOfMemory: () => boolean = () => false;
  readonly #epochs: RetiredMemory;
  /** (first unit, count, epoch stamp) triples of retired memory, oldest first. */
  #retired: number[] = [];
  #retiredUnits = 0;
  readonly #readers: (ReaderSlot | undefined)[] = [];

  constructor(build: WasmBuild, maximumBytes = ADDRESS_LIMIT) {
    const limit = Math.min(maximumBytes, ADDRESS_LIMIT);
    super(createWasmMemory(ARENA + WASM_PAGE_BYTES, limit), build);
    this.maximumBytes = limit;
    this.#epochs = new RetiredMemory(this.epochWords(), MAX_READERS, 0);
  }

  /** Total arena size: allocated, free and retired bytes. */
  get arenaBytes(): number {
    return this.#units.units * UNIT_BYTES;
  }
  get freeBytes(): number {
    return this.#units.freeUnits * UNIT_BYTES;
  }
  /** Retired bytes that reader threads may still access. */
  get retiredBytes(): number {
    return this.#retiredUnits * UNIT_BYTES;
  }
  #unitOf(address: number): number {
    return (address - ARENA) >>> UNIT_SHIFT;
  }

  /**
   * Allocates `bytes` (at least 1) without growing the memory. Returns the address, or 0 if no free block
   * fits.
   */
  allocateWithoutGrowing(bytes: number): number {
    const unit = this.#units.allocate(unitsOf(bytes));
    return unit < 0 ? 0 : ARENA + unit * UNIT_BYTES;
  }

  /** Like `allocateWithoutGrowing`, but grows the memory if needed. Returns 0 if it cannot grow enough. */
  allocate(bytes: number): number {
    return this.allocateWithoutGrowing(bytes) || this.#grow(bytes);
  }

  /**
   * Like `allocate`, but calls `onOutOfMemory` to free memory if needed.
   * @throws KvError UNAVAILABLE if out of memory.
   */
  mustAllocate(bytes: number): number {
    let address = this.allocate(bytes);
    while (address === 0 && this.onOutOfMemory()) address = this.allocateWithoutGrowing(bytes);
    if (address !== 0) return address;
    throw new KvError(
      'UNAVAILABLE',
      `cannot allocate ${bytes} bytes: SSTable filters, indexes and the block cache share a limit of ${this.maximumBytes} bytes. Lower storage.blockCacheBytes, or raise storage.blockSizeBytes to shrink the indexes of new tables`,
      {
        details: { limit: this.maximumBytes, used: this.arenaBytes },
      },
    );
  }

  /** Frees memory immediately. No other thread may be able to access it. */
  free(address: number, bytes: number): void {
    this.#units.free(this.#unitOf(address), unitsOf(bytes));
  }

  /** Frees unreachable memory once no reader thread can still be accessing it. */
  retire(address: number, bytes: number): void {
    if (this.#retired.length === 0 && !this.#epochs.hasActiveReaders()) {
      this.free(address, bytes);
      return;
    }
    const count = unitsOf(bytes);
    this.#retired.push(this.#unitOf(address), count, this.#epochs.stamp());
    this.#retiredUnits += count;
    this.freeRetired();
  }

  /** Frees retired memory whose epoch has ended. */
  freeRetired(): void {
    const retired = this.#retired;
    let taken = 0;
    while (taken < retired.length && this.#epochs.canFree(retired[taken + 2]!)) {
      this.#units.free(retired[taken]!, retired[taken + 1]!);
      this.#retiredUnits -= retired[taken + 1]!;
      taken += 3;
    }
    if (taken > 0) this.#retired = retired.slice(taken);
  }

  /** Makes a version visible to readers. */
  publish(version: number): void {
    Atomics.store(this.u32, VERSION_WORD, version);
  }

  /**
   * Allocates a slot for a new reader thread.
   * @throws KvError UNAVAILABLE if `MAX_READERS` is reached or memory is exhausted.
   */
  addReader(): ReaderSlot {
    let reader = 0;
    while (this.#readers[reader] !== undefined) reader++;
    if (reader >= MAX_READERS) {
      throw new KvError('UNAVAILABLE', `too many reader threads: the limit is ${MAX_READERS}`, {
        details: { limit: MAX_READERS },
      });
    }
    const slot = { reader, scratch: this.mustAllocate(SCRATCH_BYTES) };
    this.#readers[reader] = slot;
    this.#epochs.registerReader(reader);
    return slot;
  }

  /** Frees the slot of a thread that has exited or stopped reading. */
  removeReader(slot: ReaderSlot): void {
    if (this.#readers[slot.reader] !== slot) return;
    this.#readers[slot.reader] = undefined;
    this.#epochs.markIdle(slot.reader);
    this.free(slot.scratch, SCRATCH_BYTES);
    this.freeRetired();
  }

  /** Grows the arena and allocates `bytes`. Returns 0 on failure. */
  #grow(bytes: number): number {
    // Grow in proportion, because each step can cause a full garbage collection in every thread. Near the
    // memory limit, fall back to smaller steps.
    const steps = [Math.max(GROWTH_BYTES, this.arenaBytes / 4), GROWTH_BYTES, 0];
    const grown = steps.some((stepBytes) => this.#growBy(Math.max(bytes, stepBytes)));
    return grown ? this.allocateWithoutGrowing(bytes) : 0;
  }

  #growBy(bytes: number): boolean {
    const pages = Math.ceil(bytes / WASM_PAGE_BYTES);
    if (this.u8.length + pages * WASM_PAGE_BYTES > this.maximumBytes) return false;
    try {
      this.memory.grow(pages);
    } catch (error) {
      // The system is out of memory.
      if (error instanceof RangeError) return false;
      throw error;
    }
    this.refresh();
    this.#units.extend((pages * WASM_PAGE_BYTES) >>> UNIT_SHIFT);
    return true;
  }
}

function unitsOf(bytes: number): number {
  return (bytes + UNIT_BYTES - 1) >>> UNIT_SHIFT;
}
