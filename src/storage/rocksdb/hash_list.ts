/** Collects key hashes, four bytes each, for a Bloom filter whose size is not known yet. */
import { KeyFilter } from './key_filter.ts';
import { hashKey } from './key_hash.ts';

const INITIAL_CAPACITY = 4096;

export function hashOf(key: Uint8Array): number {
  return hashKey(key, 0, key.length);
}

export class HashList {
  #hashes = new Uint32Array(INITIAL_CAPACITY);
  #count = 0;

  add(hash: number): void {
    if (this.#count === this.#hashes.length) {
      const larger = new Uint32Array(this.#count * 2);
      larger.set(this.#hashes);
      this.#hashes = larger;
    }
    this.#hashes[this.#count++] = hash;
  }

  /** Builds a filter with capacity for twice the collected keys. */
  filter(): KeyFilter {
    const filter = new KeyFilter(this.#count * 2);
    for (let i = 0; i < this.#count; i++) filter.add(this.#hashes[i]!);
    return filter;
  }
}
