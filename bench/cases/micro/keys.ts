/**
 * The keys of the microbenchmarks: 16 bytes with a common prefix, in random order.
 *
 * Both sides get a key as bytes, as from a socket, and copy it once: into WebAssembly's memory, or into a
 * string. All keys lie in one array, so that they cost the garbage collector nothing.
 */
import { SeededRandom } from '../../../src/sim/core/seeded_random.ts';
import type { Operation } from './subject.ts';

export const KEY_BYTES = 16;
const KEY_WORDS = KEY_BYTES / 4;
const READS_PER_SAMPLE = 10_000;

export class Keys {
  readonly #ranks: Uint32Array;
  readonly #words: Int32Array;
  readonly #keyWords = new Int32Array(new ArrayBuffer(KEY_BYTES));
  readonly #key = Buffer.from(this.#keyWords.buffer);
  #next = 0;

  /** @param use Each use has its own order. A missing key lies just before the stored key of its rank. */
  constructor(count: number, use: 'stored' | 'found' | 'missing') {
    const random = new SeededRandom(use);
    const ranks = new Uint32Array(count);
    for (let i = 0; i < count; i++) {
      const j = random.int(0, i);
      ranks[i] = ranks[j]!;
      ranks[j] = i + 1;
    }
    this.#ranks = ranks;
    this.#words = new Int32Array(count * KEY_WORDS);
    const bytes = Buffer.from(this.#words.buffer);
    for (const [i, rank] of ranks.entries())
      bytes.write(`key-${String(2 * rank - Number(use === 'missing')).padStart(12, '0')}`, i * KEY_BYTES);
  }

  /** All keys, one after the other. */
  get bytes(): Uint8Array {
    return new Uint8Array(this.#words.buffer);
  }

  /** Visits the next keys in a cycle, each with its position in sorted order, from 1. Reuses the buffer. */
  visit(count: number, visit: (key: Buffer, rank: number) => void): void {
    for (let i = 0; i < count; i++) {
      const at = this.#next;
      this.#next = at + 1 === this.#ranks.length ? 0 : at + 1;
      for (let word = 0; word < KEY_WORDS; word++) this.#keyWords[word] = this.#words[at * KEY_WORDS + word]!;
      visit(this.#key, this.#ranks[at]!);
    }
  }

  reads(read: (key: Buffer, rank: number) => void): Operation {
    return { count: READS_PER_SAMPLE, run: () => this.visit(READS_PER_SAMPLE, read) };
  }
}

/** Faster than `toString('latin1')`, which calls into C++. */
// biome-ignore format: one argument for each byte of a key
export const textOf = (k: Buffer): string => String.fromCharCode(
  k[0]!, k[1]!, k[2]!, k[3]!, k[4]!, k[5]!, k[6]!, k[7]!,
  k[8]!, k[9]!, k[10]!, k[11]!, k[12]!, k[13]!, k[14]!, k[15]!,
);
