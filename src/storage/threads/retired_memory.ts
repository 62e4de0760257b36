/**
 * Epoch-based reclamation of shared memory (Fraser 2004, "Practical lock-freedom", section 5.2.3). There is
 * one writer thread and a fixed number of readers. No thread blocks.
 *
 *     word 0                   the global epoch (words 1-15 are unused here)
 *     word 16 * (1 + reader)   that reader's epoch, or 0 while idle; one 64-byte cache line each
 *
 * A reader copies the global epoch to its word, loads and follows shared pointers, and then stores 0. The
 * writer atomically unlinks an object and then ends the current epoch, which becomes the object's stamp. The
 * object may be reused once every reader's word is 0 or later than the stamp. An idle reader is safe because
 * it will load its pointers after the unlink.
 *
 * Invariants:
 * - Every access to these words and to published pointers is a sequentially consistent atomic (Atomics in
 *   JavaScript, `atomic` in WebAssembly).
 * - Only the writer changes word 0.
 * - Only a reader changes its own word, until its thread exits.
 */
import { KvError } from '../../foundation/errors.ts';

const WORDS_PER_LINE = 16;
const IDLE = 0;

/** Returns the number of 32-bit words needed for this many readers. */
export function epochWords(readers: number): number {
  return WORDS_PER_LINE * (1 + readers);
}

function readerWord(reader: number): number {
  return WORDS_PER_LINE * (1 + reader);
}

interface Retired {
  readonly stamp: number;
  readonly free: () => void;
}

/** The writer's side: advances the epoch and frees retired objects. */
export class RetiredMemory {
  readonly #words: Int32Array;
  /** Number of reader slots to check. Higher slots have never been used. */
  #readers: number;
  /** Objects that wait to be freed, in stamp order. */
  #retired: Retired[] = [];

  /**
   * @param words Zeroed shared memory of `epochWords(readers)` words.
   * @param expected Readers from this index on must be registered with `registerReader` before they read.
   */
  constructor(words: Int32Array, readers: number, expected = readers) {
    if (words.length < epochWords(readers)) {
      throw new KvError(
        'INTERNAL',
        `the epoch array of ${words.length} words is too small for ${readers} reader threads`,
      );
    }
    this.#words = words;
    this.#readers = expected;
    Atomics.store(words, 0, 1);
  }

  /** Registers a reader before its thread starts. Checks skip the slots above the highest registered one. */
  registerReader(reader: number): void {
    this.#readers = Math.max(this.#readers, reader + 1);
  }

  /**
   * Returns true if any reader is inside an epoch. Otherwise objects unlinked before this call may be reused
   * without a stamp.
   */
  hasActiveReaders(): boolean {
    for (let reader = 0; reader < this.#readers; reader++)
      if (Atomics.load(this.#words, readerWord(reader)) !== IDLE) return true;
    return false;
  }

  /** Number of retired objects that are not freed yet. */
  get retiredCount(): number {
    return this.#retired.length;
  }

  /**
   * Ends the current epoch and returns its stamp. Call this after unlinking one or more objects. They may be
   * reused once `canFree` returns true for the stamp.
   */
  stamp(): number {
    const stamp = Atomics.load(this.#words, 0);
    // Skip 0 on wraparound, because it marks an idle reader.
    const next = (stamp + 1) | 0;
    Atomics.store(this.#words, 0, next === IDLE ? 1 : next);
    return stamp;
  }

  /**
   * Returns true once no reader can reach objects unlinked before `stamp`. The result then stays true.
   * REQUIRES: `stamp` is among the last 2^31 stamps.
   */
  canFree(stamp: number): boolean {
    for (let reader = 0; reader < this.#readers; reader++) {
      const epoch = Atomics.load(this.#words, readerWord(reader));
      // Compare by signed difference, because epochs wrap around.
      if (epoch !== IDLE && ((epoch - stamp) | 0) <= 0) return false;
    }
    return true;
  }

  /**
   * Calls `free` once no reader can reach objects unlinked before this call, either immediately or in a later
   * `retire` or `collect`.
   */
  retire(free: () => void): void {
    this.#retired.push({ stamp: this.stamp(), free });
    this.collect();
  }

  /** Frees the retired objects that no reader can reach. Returns how many remain. */
  collect(): number {
    const retired = this.#retired;
    if (retired.length === 0) return 0;
    let freeable = 0;
    while (freeable < retired.length && this.canFree(retired[freeable]!.stamp)) freeable++;
    if (freeable === 0) return retired.length;
    this.#retired = retired.slice(freeable);
    for (let i = 0; i < freeable; i++) retired[i]!.free();
    return this.#retired.length;
  }

  /**
   * Marks a reader as idle.
   * REQUIRES: its thread has exited or never existed.
   */
  markIdle(reader: number): void {
    Atomics.store(this.#words, readerWord(reader), IDLE);
    this.collect();
  }
}

/** Enters and leaves epochs on behalf of one reader thread. */
export class ReaderPin {
  readonly #words: Int32Array;
  readonly #word: number;

  constructor(words: Int32Array, reader: number) {
    this.#words = words;
    this.#word = readerWord(reader);
  }

  get inside(): boolean {
    return Atomics.load(this.#words, this.#word) !== IDLE;
  }

  /** Starts a critical section in which shared pointers may be loaded. Calls must not nest. */
  enter(): void {
    Atomics.store(this.#words, this.#word, Atomics.load(this.#words, 0));
  }

  /** Ends the critical section. Pointers loaded since `enter` must not be used afterwards. */
  leave(): void {
    Atomics.store(this.#words, this.#word, IDLE);
  }
}
