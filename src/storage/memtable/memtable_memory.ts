/**
 * Typed array access to one memtable's WebAssembly memory. For the layout, see
 * docs/internals/formats/memtable.md and assembly/ (arena.ts, memtable.ts, skiplist_node.ts).
 *
 * All access to node and version fields uses the offsets below. Keep them in sync with that layout.
 *
 * Invariants:
 * - Only this file creates views.
 * - Growing a shared memory creates a new buffer object. Old views stay valid but do not cover the added
 *   range, so the writer calls `refresh` after every reservation that may grow it.
 * - Nodes, versions and values lie inside reservations. Only hash tables, which JavaScript never reads, may
 *   lie beyond the views.
 * - Reader threads call `ensureViews` after each search instead. Every search result lies below `top`.
 */
import { copyBytes } from '../../foundation/encoding/byte_views.ts';
import { KvError } from '../../foundation/errors.ts';
import type { StoredRecord } from '../../foundation/record.ts';
import { packKeys } from '../packed_keys.ts';
import { ValueCopier } from '../value_copier.ts';
import {
  createWasmMemory,
  instantiateWasm,
  isTrap,
  type WasmBuild,
  type WasmExports,
  type WasmMemory,
} from '../wasm_module.ts';

export const HEADER = 4096;
export const HEAD_NODE = HEADER + 256;

/** A skiplist node's tower of next pointers precedes it, with level 0 closest to the node. */
export const NODE_NEXT = -4;
export const NODE_VERSIONS = 0;
export const NODE_KEY_LENGTH = 8;
export const NODE_KEY = 12;
const MAX_TOWER_BYTES = 48;

export const VERSION_OLDER = 0;
export const VERSION_VALUE_WORD = 4;
export const VERSION_MOD_REVISION = 8;
export const VERSION_CREATE_REVISION = 16;
export const VERSION_COUNT = 24;
export const VERSION_SUB_REVISION = 32;
export const VERSION_FLAGS = 36;
/** Base offset of the value. The value starts `phase` bytes (its alignment padding) after it. */
export const VERSION_VALUE = 48;
export const MAX_PHASE = 7;
/** An optional trailer holds the lease (i64) and expiry (f64). It follows the value, 8-byte aligned. */
export const TRAILER_EXPIRES = 8;
export const TRAILER_BYTES = 16;

// The value word packs the length and the phase. Its sign bit marks a lease and expiry trailer.
const LENGTH_MASK = 0xff_ffff;
const PHASE_SHIFT = 24;

export function valueWord(length: number, phase: number): number {
  return length | (phase << PHASE_SHIFT);
}
export function valueLength(word: number): number {
  return word & LENGTH_MASK;
}
/** Returns the address of a version's value. */
export function valueAddress(version: number, word: number): number {
  return version + VERSION_VALUE + ((word >>> PHASE_SHIFT) & MAX_PHASE);
}
/** Whether the record has a lease or expires. */
export function hasTrailer(word: number): boolean {
  return (word | 0) < 0;
}
/**
 * Returns the address of the lease and expiry trailer.
 * REQUIRES: `hasTrailer` is true.
 */
export function trailerAddress(version: number, word: number): number {
  return (valueAddress(version, word) + valueLength(word) + 7) & ~7;
}

const TOP = HEADER >>> 2;
const NODE_TOP = (HEADER + 4) >>> 2;
const NODE_END = (HEADER + 8) >>> 2;
const KEY_COUNT = (HEADER + 16) >>> 2;
const RECORD_COUNT = (HEADER + 20) >>> 2;
const DATA_BYTES = (HEADER + 24) >>> 3;
const LARGEST_REVISION = (HEADER + 32) >>> 3;
const SMALLEST_REVISION = (HEADER + 40) >>> 3;
/** Maximum number of records per collect call. */
export const BATCH_ENTRIES = 256;
const STAGE = 8192;
/** Maximum length of a search key: a stored key (64 KiB + 1), or a range bound derived from one. */
export const MAX_STAGED_BYTES = 65536 + 64;
const STAGE_BYTES = 65536 + 128;
/** Offset of the result batch within a slot, in 32-bit words. */
const BATCH = (STAGE_BYTES + 8) >>> 2;
/** Size of each thread's private scratch slot. */
export const SLOT_BYTES = 68 * 1024;

const SLACK = 64;
/** Up to this length, a byte loop is faster than `set()`. */
const SHORT_COPY_BYTES = 32;
const LONG_COPY_BYTES = 4 * 1024;
/** From this value size on, a word-wise copy is worth the alignment padding. */
const MIN_ALIGNED_COPY_BYTES = 64;

/** Keeps addresses below 2 GiB, so that they are never negative as signed 32-bit integers. */
const ADDRESS_LIMIT = 2 ** 31 - 65536;
const GROWTH_BYTES = 2 ** 30;

const NO_BYTES = new Uint8Array(0);

export class MemtableMemory {
  /**
   * No code reads this object. It makes V8 create the hidden class of record literals with untyped fields.
   * Otherwise `KeyWriter.put` can miss its inline cache on every call.
   */
  static readonly recordShape: Readonly<Record<Exclude<keyof StoredRecord, 'omittedBytes'>, null>> = {
    key: null,
    value: null,
    modRevision: null,
    createRevision: null,
    version: null,
    subRevision: null,
    flags: null,
    lease: null,
    expiresAtMs: null,
  };
  readonly memory: WasmMemory;
  readonly wasm: WasmExports;
  byteLength = 0;
  private readonly stageAt: number;
  private readonly batchAt: number;
  private readonly copier: ValueCopier;
  private buffer: ArrayBufferLike;
  private u8: Uint8Array;
  private u32: Uint32Array;
  private f64: Float64Array;
  private i64: BigInt64Array;

  /** Creates a new memory for the writer thread. `maximumBytes` defaults to `initialBytes` plus 1 GiB. */
  static create(
    initialBytes: number,
    build: WasmBuild,
    maximumBytes = initialBytes + GROWTH_BYTES,
  ): MemtableMemory {
    return new MemtableMemory(
      createWasmMemory(initialBytes, Math.min(maximumBytes, ADDRESS_LIMIT)),
      0,
      build,
    );
  }

  /**
   * Attaches to the memory of a memtable that another thread writes.
   * REQUIRES: no other thread uses `slot`.
   */
  static attach(memory: WasmMemory, slot: number, build: WasmBuild = 'release'): MemtableMemory {
    return new MemtableMemory(memory, slot, build);
  }

  private constructor(memory: WasmMemory, slot: number, build: WasmBuild) {
    this.memory = memory;
    this.wasm = instantiateWasm(memory, build);
    this.wasm.setSlot(slot);
    this.stageAt = STAGE + slot * SLOT_BYTES;
    this.batchAt = (this.stageAt >>> 2) + BATCH;
    this.buffer = this.memory.buffer;
    this.copier = new ValueCopier(this.wasm, this.buffer, this.stageAt);
    this.u8 = new Uint8Array(this.buffer);
    this.u32 = new Uint32Array(this.buffer);
    this.f64 = new Float64Array(this.buffer);
    this.i64 = new BigInt64Array(this.buffer);
    this.byteLength = this.buffer.byteLength;
  }

  /** Extends the views to cover any search result, and returns `found` unchanged. */
  ensureViews(found: number): number {
    if (this.u32[TOP]! > this.byteLength) this.catchUp();
    return found;
  }

  /** Searches for the staged key. Repeats a search that trapped, for as long as the memory keeps growing. */
  findAt(keyLength: number, revision: number): number {
    for (let trappedAtBytes = 0; ; trappedAtBytes = this.byteLength) {
      try {
        return this.ensureViews(this.wasm.findAt(keyLength, revision));
      } catch (error) {
        if (!isTrap(error)) throw error;
        this.catchUp();
        if (this.byteLength === trappedAtBytes) throw error;
      }
    }
  }

  /** Makes another thread's growth of the memory visible to this thread's instance and views. */
  private catchUp(): void {
    this.memory.grow(0);
    this.refresh();
  }

  private refresh(): void {
    const buffer = this.memory.buffer;
    if (buffer === this.buffer) return;
    this.buffer = buffer;
    this.u8 = new Uint8Array(buffer);
    this.u32 = new Uint32Array(buffer);
    this.f64 = new Float64Array(buffer);
    this.i64 = new BigInt64Array(buffer);
    this.byteLength = buffer.byteLength;
  }

  get top(): number {
    return this.u32[TOP]!;
  }
  get keyCount(): number {
    return this.u32[KEY_COUNT]!;
  }
  get recordCount(): number {
    return this.u32[RECORD_COUNT]!;
  }
  get dataBytes(): number {
    return this.f64[DATA_BYTES]!;
  }
  get largestRevision(): number {
    return this.f64[LARGEST_REVISION]!;
  }
  get smallestRevision(): number {
    return this.f64[SMALLEST_REVISION]!;
  }

  /**
   * Copies the key and value to where `commit` expects them, growing the memory if needed. Returns the value
   * word, or -1 if the memory cannot grow enough.
   */
  copyIn(key: Uint8Array, value: Uint8Array): number {
    const keyLength = key.length;
    const bytes = value.length;
    let u32 = this.u32;
    const nodeEnd = u32[NODE_TOP]! + NODE_KEY + MAX_TOWER_BYTES + 8 + keyLength;
    const end = u32[TOP]! + VERSION_VALUE + MAX_PHASE + 8 + TRAILER_BYTES + SLACK + bytes;
    if (end > this.byteLength || nodeEnd > u32[NODE_END]!) {
      const reserved = this.wasm.reserve(keyLength, bytes);
      this.refresh();
      if (reserved === 0) return -1;
      u32 = this.u32;
    }
    copyInto(this.u8, u32[NODE_TOP]! + NODE_KEY, key);
    // Copies into shared memory are word-wise, and four times faster, only if source and target are equal
    // modulo 8. The target is 8-byte aligned, so pad it to match the source.
    const phase = bytes < MIN_ALIGNED_COPY_BYTES ? 0 : value.byteOffset & MAX_PHASE;
    copyInto(this.u8, u32[TOP]! + VERSION_VALUE + phase, value);
    return valueWord(bytes, phase);
  }

  /** Copies a search key to this thread's staging area. Returns false if it exceeds the maximum length. */
  stage(key: Uint8Array): boolean {
    if (key.length > MAX_STAGED_BYTES) return false;
    copyInto(this.u8, this.stageAt, key);
    return true;
  }

  /** Prepares the processor's cache for puts of a group of keys. */
  expectPuts(keys: readonly Uint8Array[]): void {
    packKeys(keys, this.u8, this.stageAt);
    this.wasm.expectPuts(keys.length);
  }

  /** Stages a range bound and returns its length. Throws KEY_TOO_LARGE if it is too long. */
  stageBound(bound: Uint8Array): number {
    if (this.stage(bound)) return bound.length;
    throw new KvError(
      'KEY_TOO_LARGE',
      `range start or end key too large: ${bound.length} bytes, the limit is ${MAX_STAGED_BYTES}`,
      {
        details: { limit: MAX_STAGED_BYTES, actual: bound.length },
      },
    );
  }

  /** Returns the (node, version) address pairs of the last collect call. Valid until the next one. */
  batch(): Uint32Array {
    return this.u32.subarray(this.batchAt, this.batchAt + 2 * BATCH_ENTRIES);
  }
  batchNode(entry: number): number {
    return this.u32[this.batchAt + 2 * entry]!;
  }
  batchVersion(entry: number): number {
    return this.u32[this.batchAt + 2 * entry + 1]!;
  }

  keyLength(node: number): number {
    return this.u32[(node + NODE_KEY_LENGTH) >>> 2]!;
  }
  keyView(node: number): Uint8Array {
    return new Uint8Array(this.buffer, node + NODE_KEY, this.keyLength(node));
  }

  private valueWord(version: number): number {
    return this.u32[(version + VERSION_VALUE_WORD) >>> 2]!;
  }
  valueLength(version: number): number {
    return valueLength(this.valueWord(version));
  }
  modRevision(version: number): number {
    return this.f64[(version + VERSION_MOD_REVISION) >>> 3]!;
  }
  createRevision(version: number): number {
    return this.f64[(version + VERSION_CREATE_REVISION) >>> 3]!;
  }
  version(version: number): number {
    return this.f64[(version + VERSION_COUNT) >>> 3]!;
  }
  lease(version: number): bigint {
    // Most keys have no lease.
    const word = this.valueWord(version);
    return hasTrailer(word) ? this.i64[trailerAddress(version, word) >>> 3]! : 0n;
  }
  expiresAtMs(version: number): number {
    const word = this.valueWord(version);
    return hasTrailer(word) ? this.f64[(trailerAddress(version, word) + TRAILER_EXPIRES) >>> 3]! : 0;
  }
  subRevision(version: number): number {
    return this.u32[(version + VERSION_SUB_REVISION) >>> 2]!;
  }
  flags(version: number): number {
    return this.u32[(version + VERSION_FLAGS) >>> 2]!;
  }
  valueView(version: number): Uint8Array {
    const word = this.valueWord(version);
    return new Uint8Array(this.buffer, valueAddress(version, word), valueLength(word));
  }

  valueCopy(version: number): Uint8Array {
    const word = this.valueWord(version);
    return this.copier.copy(valueAddress(version, word), valueLength(word));
  }

  /** A record whose key and value are views. */
  record(key: Uint8Array, version: number, keysOnly: boolean): StoredRecord {
    return this.recordWith(key, keysOnly ? NO_BYTES : this.valueView(version), version);
  }

  recordWith(key: Uint8Array, value: Uint8Array, version: number): StoredRecord {
    return {
      key,
      value,
      modRevision: this.modRevision(version),
      createRevision: this.createRevision(version),
      version: this.version(version),
      subRevision: this.subRevision(version),
      flags: this.flags(version),
      lease: this.lease(version),
      expiresAtMs: this.expiresAtMs(version),
    };
  }
}

function copyInto(target: Uint8Array, at: number, source: Uint8Array): void {
  const length = source.length;
  if (length > SHORT_COPY_BYTES) {
    // Unlike values, keys are not aligned to their source.
    if (length > LONG_COPY_BYTES) copyBytes(source, target, at);
    else target.set(source, at);
    return;
  }
  for (let i = 0; i < length; i++) target[at + i] = source[i]!;
}
