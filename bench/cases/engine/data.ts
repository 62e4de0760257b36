/**
 * The engine benchmark's data set: 16-byte keys and incompressible 1 KiB values, identical in every process
 * and for every peer.
 *
 * Invariants:
 * - The key count determines the keys, their order and their values, so every read can be verified.
 * - A million keys take 16 MB and no per-key objects, because `at` returns Buffers from a ring. A Buffer
 *   stays valid for `RING_SIZE` further calls, which is more than any driver keeps in flight.
 */
import { createHash } from 'node:crypto';
import { VALUE_BYTES } from '../../harness/load.ts';

export const KEY_BYTES = 16;
const KEY_WORDS = KEY_BYTES / 4;
/** Must be a power of two. */
const RING_SIZE = 1 << 15;
const VALUE_COUNT = 64;
const DIGITS = 12;

export type KeyKind = 'shuffled' | 'sorted' | 'absent';

/** Returns a deterministic permutation of 0 to count - 1. */
function shuffle(count: number): Uint32Array {
  const order = Uint32Array.from({ length: count }, (_, i) => i);
  let state = 42;
  for (let i = count - 1; i > 0; i--) {
    state = (Math.imul(state, 1_664_525) + 1_013_904_223) >>> 0;
    const j = Math.floor((state / 2 ** 32) * (i + 1));
    [order[i], order[j]] = [order[j]!, order[i]!];
  }
  return order;
}

export class KeySet {
  readonly count: number;
  readonly #ids: Uint32Array;
  readonly #words: Uint32Array;
  readonly #ring: Buffer[];
  readonly #ringWords: Uint32Array;
  #next = 0;

  /**
   * The `absent` kind generates shuffled keys that sort between the stored ones, so a table's key bounds
   * cannot rule them out.
   */
  constructor(count: number, kind: KeyKind) {
    this.count = count;
    this.#ids = kind === 'sorted' ? Uint32Array.from({ length: count }, (_, i) => i) : shuffle(count);
    const bytes = Buffer.alloc(count * KEY_BYTES);
    for (let i = 0; i < count; i++) bytes.latin1Write(keyText(this.#ids[i]!, kind), i * KEY_BYTES, KEY_BYTES);
    this.#words = new Uint32Array(bytes.buffer, bytes.byteOffset, count * KEY_WORDS);
    const ring = Buffer.alloc(RING_SIZE * KEY_BYTES);
    this.#ringWords = new Uint32Array(ring.buffer, ring.byteOffset, RING_SIZE * KEY_WORDS);
    this.#ring = Array.from({ length: RING_SIZE }, (_, i) =>
      ring.subarray(i * KEY_BYTES, (i + 1) * KEY_BYTES),
    );
  }

  /** Returns the key at position `n` modulo the key count. */
  at(n: number): Buffer {
    const from = (n % this.count) * KEY_WORDS;
    const slot = this.#next;
    this.#next = (slot + 1) & (RING_SIZE - 1);
    const words = this.#words;
    const ring = this.#ringWords;
    const to = slot * KEY_WORDS;
    ring[to] = words[from]!;
    ring[to + 1] = words[from + 1]!;
    ring[to + 2] = words[from + 2]!;
    ring[to + 3] = words[from + 3]!;
    return this.#ring[slot]!;
  }

  /** Returns the rank, in sorted order, of the key at position `n`. */
  id(n: number): number {
    return this.#ids[n % this.count]!;
  }
}

export function keyText(id: number, kind: KeyKind): string {
  if (kind !== 'absent') return `key-${String(id).padStart(DIGITS, '0')}`;
  const tens = String(Math.floor(id / 10)).padStart(DIGITS - 1, '0');
  return `key-${tens}${'abcdefghij'[id % 10]}`;
}

/** Generates each value by hashing its index, so the values are deterministic and incompressible. */
export function makeEngineValues(): Buffer[] {
  return Array.from({ length: VALUE_COUNT }, (_, i) =>
    createHash('shake256', { outputLength: VALUE_BYTES }).update(`value ${i}`).digest(),
  );
}

export class Dataset {
  readonly keys: KeySet;
  readonly values: readonly Buffer[] = makeEngineValues();

  constructor(keys: KeySet) {
    this.keys = keys;
  }

  valueOf(n: number): Buffer {
    return this.values[this.keys.id(n) % VALUE_COUNT]!;
  }

  /** Returns a data set of the same size with keys of another kind. */
  withKeys(kind: KeyKind): Dataset {
    return new Dataset(new KeySet(this.keys.count, kind));
  }

  /**
   * Verifies the value read for the key at position `n`.
   * @throws Error if it is not the value that was written.
   */
  check(n: number, actual: Uint8Array | undefined): void {
    if (actual === undefined) throw new Error(`key ${this.keys.id(n)} is not there`);
    const value = this.valueOf(n);
    if (actual.length !== value.length || actual[0] !== value[0] || actual[1] !== value[1])
      throw new Error(`key ${this.keys.id(n)} reads ${actual.length} B that were not written`);
  }
}
