/**
 * A deterministic random number generator: sfc32 (Chris Doty-Humphrey's "small fast counting" generator, from
 * PractRand), seeded by a number or a string.
 *
 * Invariants:
 * - Equal seeds produce equal streams on every machine, because only 32-bit integer arithmetic is used.
 * - `fork(label)` depends only on the seed and the label, so an extra draw in one stream does not shift other
 *   streams.
 */
import type { Random } from '../../foundation/ports.ts';

const FORK_SEPARATOR = 0x1f;

/** FNV-1a over the UTF-16 units of a text, continued from `hash`. */
function mixText(hash: number, text: string): number {
  let h = hash;
  for (let i = 0; i < text.length; i++) h = Math.imul(h ^ text.charCodeAt(i), 0x01000193);
  return h;
}

/** The finalizer of MurmurHash3: every bit of the input reaches every bit of the output. */
function avalanche(value: number): number {
  let h = value;
  h = Math.imul(h ^ (h >>> 16), 0x85ebca6b);
  h = Math.imul(h ^ (h >>> 13), 0xc2b2ae35);
  return h ^ (h >>> 16);
}

/** A random generator whose numbers depend only on its seed, so that a run can be repeated. */
export class SeededRandom implements Random {
  readonly #seed: string;
  #a: number;
  #b: number;
  #c: number;
  #counter = 1;

  constructor(seed: number | string) {
    this.#seed = String(seed);
    this.#a = avalanche(mixText(0x811c9dc5, this.#seed));
    this.#b = avalanche(mixText(0x9e3779b9, this.#seed));
    this.#c = avalanche(mixText(0x2545f491, this.#seed));
    for (let i = 0; i < 12; i++) this.#next32();
  }

  /** Derives an independent stream from this seed and `label`. */
  fork(label: string): SeededRandom {
    return new SeededRandom(`${this.#seed}${String.fromCharCode(FORK_SEPARATOR)}${label}`);
  }

  /** Uniform in [0, 1), in steps of 2^-32. */
  next(): number {
    return this.#next32() / 0x1_0000_0000;
  }

  bytes(count: number): Uint8Array {
    const bytes = new Uint8Array(count);
    for (let i = 0; i < count; i++) bytes[i] = this.#next32();
    return bytes;
  }

  /** Returns an integer in [from, to], inclusive. */
  int(from: number, to: number): number {
    return from + Math.floor(this.next() * (to - from + 1));
  }

  /** Uniform in [from, to). */
  between(from: number, to: number): number {
    return from + this.next() * (to - from);
  }

  /** Returns true with the given probability, from 0 to 1. */
  chance(probability: number): boolean {
    return this.next() < probability;
  }

  /**
   * Returns a random element.
   * REQUIRES: the list is not empty.
   */
  pick<T>(list: readonly T[]): T {
    const picked = list[Math.floor(this.next() * list.length)];
    if (picked === undefined) throw new RangeError('nothing to pick from');
    return picked;
  }

  /** Returns a shuffled copy of the list. */
  shuffled<T>(list: readonly T[]): T[] {
    const left = [...list];
    const out: T[] = [];
    while (left.length > 0) out.push(...left.splice(Math.floor(this.next() * left.length), 1));
    return out;
  }

  #next32(): number {
    const sum = (this.#a + this.#b + this.#counter) | 0;
    this.#counter = (this.#counter + 1) | 0;
    this.#a = this.#b ^ (this.#b >>> 9);
    this.#b = (this.#c + (this.#c << 3)) | 0;
    this.#c = (((this.#c << 21) | (this.#c >>> 11)) + sum) | 0;
    return sum >>> 0;
  }
}
