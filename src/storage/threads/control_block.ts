/**
 * The control block publishes engine state to reader threads through shared memory. Only the engine's thread
 * writes it.
 *
 *     32-bit words   0 closed, 8 fresh until, 16 version of the newest list, 32 visible revision,
 *                    48 compact revision, 64 lists, then the epochs (retired_memory.ts)
 *     revision       high low high
 *     list           count id...   memtable IDs, newest first, in one of 16 slots of 64 words;
 *                                  list v is at 64 + 64 * (v mod 16)
 *
 * A revision is written left to right and read right to left. The read is valid if both high words match
 * (Lamport 1977, "Concurrent reading and writing").
 *
 * Invariants:
 * - A list is written before its version is published. After copying a list, a reader retries if the ring may
 *   have wrapped around to its slot.
 * - A reader that loads the visible revision before the list finds every version up to that revision, either
 *   in the listed memtables or in the tree published before the list.
 */
import { KvError } from '../../foundation/errors.ts';
import { epochWords } from './retired_memory.ts';

const CLOSED = 0;
/** For a replica, the wall-clock time in milliseconds at which it becomes stale. Stored like a revision. */
const FRESH_UNTIL = 8;
const LIST_VERSION = 16;
const VISIBLE = 32;
const COMPACTED = 48;
const LISTS = 64;
const LIST_WORDS = 64;
const LIST_COUNT = 16;
/** Maximum number of memtables in a published list. */
export const MAX_LISTED = LIST_WORDS - 1;
const EPOCHS = LISTS + LIST_WORDS * LIST_COUNT;
const TWO_32 = 2 ** 32;

/** Limited by the tables tree, which has 62 thread slots and uses one itself. */
export const MAX_READERS = 60;

function loadRevision(words: Int32Array, at: number): number {
  for (;;) {
    const high = Atomics.load(words, at + 2);
    const low = Atomics.load(words, at + 1);
    if (Atomics.load(words, at) === high) return high * TWO_32 + (low >>> 0);
  }
}

function storeRevision(words: Int32Array, at: number, revision: number): void {
  const high = Math.floor(revision / TWO_32);
  const low = revision | 0;
  if (high === Atomics.load(words, at + 2)) {
    Atomics.store(words, at + 1, low);
    return;
  }
  Atomics.store(words, at, high);
  Atomics.store(words, at + 1, low);
  Atomics.store(words, at + 2, high);
}

/** Returns the epoch section of a control block. */
export function epochWordsOf(buffer: SharedArrayBuffer, readers: number): Int32Array {
  return new Int32Array(buffer, EPOCHS * 4, epochWords(readers));
}

/** Writes the control block from the engine's thread. */
export class ControlWriter {
  readonly buffer: SharedArrayBuffer;
  readonly #words: Int32Array;
  #version = 0;
  #visible = 0;
  #compacted = 0;

  constructor(readers: number) {
    this.buffer = new SharedArrayBuffer((EPOCHS + epochWords(readers)) * 4);
    this.#words = new Int32Array(this.buffer);
  }

  get visibleRevision(): number {
    return this.#visible;
  }

  /** Publishes the IDs of the readable memtables, newest first. */
  publishList(ids: readonly number[]): void {
    const version = (this.#version + 1) | 0;
    const at = listAt(version);
    const count = ids.length <= MAX_LISTED ? ids.length : 0;
    for (let i = 0; i < count; i++) Atomics.store(this.#words, at + 1 + i, ids[i]!);
    // An oversized list is published as empty, so readers find no key in any memtable.
    Atomics.store(this.#words, at, count);
    Atomics.store(this.#words, LIST_VERSION, version);
    this.#version = version;
  }

  /**
   * Publishes the revision up to which all writes are in the memtables or the tree. Never moves it backwards.
   */
  publishRevision(revision: number): void {
    if (revision <= this.#visible) return;
    this.#visible = revision;
    storeRevision(this.#words, VISIBLE, revision);
  }

  /** Publishes that versions superseded at or below this revision may now be discarded. */
  publishCompacted(revision: number): void {
    if (revision <= this.#compacted) return;
    this.#compacted = revision;
    storeRevision(this.#words, COMPACTED, revision);
  }

  /** Without this call, the data never becomes stale. */
  publishFreshUntil(wallMs: number): void {
    storeRevision(
      this.#words,
      FRESH_UNTIL,
      Math.floor(Math.max(1, Math.min(wallMs, Number.MAX_SAFE_INTEGER))),
    );
  }

  close(): void {
    Atomics.store(this.#words, CLOSED, 1);
  }
}

function listAt(version: number): number {
  return LISTS + LIST_WORDS * (version & (LIST_COUNT - 1));
}

/** Reads the control block from a reader thread. */
export class ControlReader {
  readonly #words: Int32Array;

  constructor(buffer: SharedArrayBuffer) {
    if (buffer.byteLength < (EPOCHS + epochWords(1)) * 4) {
      throw new KvError(
        'INVALID_ARGUMENT',
        `the shared buffer of ${buffer.byteLength} bytes is too small for the control block of the reader threads`,
      );
    }
    this.#words = new Int32Array(buffer);
  }

  get closed(): boolean {
    return Atomics.load(this.#words, CLOSED) !== 0;
  }
  /** 0 if there is no bound. */
  get freshUntilMs(): number {
    return loadRevision(this.#words, FRESH_UNTIL);
  }
  get visibleRevision(): number {
    return loadRevision(this.#words, VISIBLE);
  }
  get compactRevision(): number {
    return loadRevision(this.#words, COMPACTED);
  }
  get listVersion(): number {
    return Atomics.load(this.#words, LIST_VERSION);
  }

  /** Copies the newest list into `ids` and returns its version. */
  readList(ids: number[]): number {
    for (;;) {
      const version = this.listVersion;
      const at = listAt(version);
      const count = Atomics.load(this.#words, at);
      ids.length = 0;
      for (let i = 0; i < count && i < MAX_LISTED; i++) ids.push(Atomics.load(this.#words, at + 1 + i));
      if (((this.listVersion - version) | 0) < LIST_COUNT - 1) return version;
    }
  }
}
