/**
 * A split block Bloom filter over 32-bit hashes of the tree's keys (Putze, Sanders, Singler 2007: "Cache-,
 * hash- and space-efficient bloom filters"). Each key sets one bit in each of a block's eight words, so a
 * lookup touches one cache line.
 *
 * There are no false negatives. Keys removed from the tree stay in the filter until it is rebuilt.
 */

const WORDS = 8;
/** At full capacity, this yields about 0.1% false positives. */
const BYTES_PER_KEY = 2;
const MAX_BLOCKS = 1 << 24;

export class KeyFilter {
  /** Number of keys that fit at the target false positive rate. */
  readonly capacity: number;
  #words: Uint32Array;
  #shift: number;
  #count = 0;

  constructor(wantedCapacity: number) {
    let blocks = 32;
    while (blocks * WORDS * 4 < wantedCapacity * BYTES_PER_KEY && blocks < MAX_BLOCKS) blocks *= 2;
    this.capacity = Math.floor((blocks * WORDS * 4) / BYTES_PER_KEY);
    this.#words = new Uint32Array(blocks * WORDS);
    this.#shift = 32 - Math.log2(blocks);
  }

  /** Approximate number of distinct hashes added. False positives are not counted. */
  get count(): number {
    return this.#count;
  }

  get sizeBytes(): number {
    return this.#words.byteLength;
  }

  add(hash: number): void {
    const words = this.#words;
    const base = (hash >>> this.#shift) * WORDS;
    let fresh = 0;
    for (let i = 0; i < WORDS; i++) {
      const bit = bitOf(hash, i);
      const word = words[base + i]!;
      fresh |= ~word & bit;
      words[base + i] = word | bit;
    }
    if (fresh !== 0) this.#count++;
  }

  has(hash: number): boolean {
    const words = this.#words;
    const base = (hash >>> this.#shift) * WORDS;
    return (
      (words[base]! & bitOf(hash, 0)) !== 0 &&
      (words[base + 1]! & bitOf(hash, 1)) !== 0 &&
      (words[base + 2]! & bitOf(hash, 2)) !== 0 &&
      (words[base + 3]! & bitOf(hash, 3)) !== 0 &&
      (words[base + 4]! & bitOf(hash, 4)) !== 0 &&
      (words[base + 5]! & bitOf(hash, 5)) !== 0 &&
      (words[base + 6]! & bitOf(hash, 6)) !== 0 &&
      (words[base + 7]! & bitOf(hash, 7)) !== 0
    );
  }
}

/** Odd multipliers of the Parquet format's filter. */
const SALTS = Int32Array.of(
  0x47b6137b,
  0x44974d91,
  0x8824ad5b,
  0xa2b7289d,
  0x705495c7,
  0x2df1424b,
  0x9efc4947,
  0x5c6bfb31,
);

function bitOf(hash: number, word: number): number {
  return 1 << (Math.imul(hash, SALTS[word]!) >>> 27);
}

const INITIAL_CAPACITY = 4096;

/** Collects key hashes, four bytes each, for a Bloom filter whose size is not known yet. */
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

/**
 * Hashing of keys for a filter in memory: FNV-1a over the bytes, then murmur3's finaliser so that every bit
 * depends on every byte. Never stored on disk.
 */
export function hashOf(key: Uint8Array): number {
  let hash = 0x811c9dc5;
  for (let i = 0; i < key.length; i++) hash = Math.imul(hash ^ key[i]!, 0x01000193);
  hash = Math.imul(hash ^ (hash >>> 16), 0x85ebca6b);
  hash = Math.imul(hash ^ (hash >>> 13), 0xc2b2ae35);
  return (hash ^ (hash >>> 16)) >>> 0;
}
