/**
 * Caches the create revision and version number of overwritten keys, so that the next put of such a key needs
 * no read of its previous record (docs/decisions/0022_overwrites_skip_their_read.md).
 *
 *     slot    i32 hash, i32 record (its offset in 8-byte words, 0: the slot is empty)
 *     record  f64 createRevision, f64 version (0: invalidated), u8 keyLength, key, padding to 8 bytes
 *
 * Invariants:
 * - A valid record describes its key's newest version, which is live and has neither lease nor expiry.
 * - The cache is not replicated state: a miss leads to the same result as a hit.
 * - A search probes a bounded number of slots, so colliding keys cannot slow it down.
 * - Shards grow and overflow one at a time, which keeps pauses short. A full shard starts over.
 */
import { hashKey } from './model/keyspace.ts';

const SHARD_BITS = 6;
const MAX_PROBES = 32;
const MAX_KEY_BYTES = 255;
const KEY_LENGTH_AT = 16;
const KEY_AT = 17;
const WORD_BYTES = 8;
const SLOT_BYTES = 8;
const MIN_SLOTS = 16;
/** Holds the longest record. */
const MIN_WORDS = 64;

export class VersionCache {
  /** The values of the key that `find` has last found. */
  createRevision = 0;
  version = 0;
  readonly #shardLimitBytes: number;
  /** Empty until the first admission. */
  #shards: Shard[] = [];
  #isSuspended = false;
  /** Where the last `find` ended: the key's hash, and its record or 0. */
  #hash = 0;
  #record = 0;

  /** @param limitBytes 0 disables the cache. */
  constructor(limitBytes: number) {
    const shardBytes = limitBytes / 2 ** SHARD_BITS;
    this.#shardLimitBytes = shardBytes < MIN_SLOTS * SLOT_BYTES + MIN_WORDS * WORD_BYTES ? 0 : shardBytes;
  }

  get sizeBytes(): number {
    return this.#shards.reduce((sum, shard) => sum + shard.sizeBytes, 0);
  }

  /** Returns whether the key is cached. A hit sets `createRevision` and `version`. */
  find(key: Uint8Array): boolean {
    this.#record = 0;
    if (this.#shards.length === 0 || key.length > MAX_KEY_BYTES) return false;
    this.#hash = hashOf(key);
    const shard = this.#shard;
    const record = shard.find(key, this.#hash);
    if (record === 0) return false;
    this.#record = record;
    this.createRevision = shard.words[record]!;
    this.version = shard.words[record + 1]!;
    return this.version !== 0;
  }

  /**
   * Records a key's new version. Only an overwrite admits a key, so inserts take no memory.
   * REQUIRES: the previous call was `find` with this key.
   */
  set(key: Uint8Array, createRevision: number, version: number): void {
    const record = this.#record !== 0 || version <= 1 ? this.#record : this.#admit(key);
    if (record === 0) return;
    const { words } = this.#shard;
    words[record] = createRevision;
    words[record + 1] = version;
  }

  invalidate(key: Uint8Array): void {
    if (this.find(key)) this.set(key, 0, 0);
  }

  /** Empties the cache and ends a suspension. */
  reset(): void {
    this.#shards = [];
    this.#record = 0;
    this.#isSuspended = false;
  }

  /** Empties the cache and admits nothing until `reset`. */
  suspend(): void {
    this.reset();
    this.#isSuspended = true;
  }

  get #shard(): Shard {
    return this.#shards[this.#hash >>> (32 - SHARD_BITS)]!;
  }

  /** Returns the key's new record, or 0 if it is not admitted. */
  #admit(key: Uint8Array): number {
    if (this.#isSuspended || this.#shardLimitBytes === 0 || key.length > MAX_KEY_BYTES) return 0;
    if (this.#shards.length === 0) {
      this.#shards = Array.from({ length: 2 ** SHARD_BITS }, () => new Shard(this.#shardLimitBytes));
      this.#hash = hashOf(key);
    }
    return this.#shard.add(key, this.#hash);
  }
}

/** A hash table with linear probing, at most half full. Records are appended and never removed singly. */
class Shard {
  words = new Float64Array(MIN_WORDS);
  #bytes = new Uint8Array(this.words.buffer);
  #slots = new Int32Array(2 * MIN_SLOTS);
  #count = 0;
  #usedWords = 1;
  readonly #limitBytes: number;

  constructor(limitBytes: number) {
    this.#limitBytes = limitBytes;
  }

  get sizeBytes(): number {
    return this.words.byteLength + this.#slots.byteLength;
  }

  /** Returns the key's record, or 0 if there is none. */
  find(key: Uint8Array, hash: number): number {
    const slots = this.#slots;
    const mask = slots.length - 1;
    for (let probe = 0; probe < MAX_PROBES; probe++) {
      const at = ((hash + probe) << 1) & mask;
      const record = slots[at + 1]!;
      if (record === 0 || (slots[at] === hash && this.#holds(record, key))) return record;
    }
    return 0;
  }

  /** Returns the key's new record, or 0 if its slots are taken. REQUIRES: `find` does not find the key. */
  add(key: Uint8Array, hash: number): number {
    const size = Math.ceil((KEY_AT + key.length) / WORD_BYTES);
    if (!this.#reserveSlot() || !this.#reserveWords(size)) {
      this.#slots.fill(0);
      this.#count = 0;
      this.#usedWords = 1;
    }
    const record = this.#usedWords;
    if (!link(this.#slots, hash, record)) return 0;
    this.#count++;
    this.#usedWords += size;
    this.#bytes[record * WORD_BYTES + KEY_LENGTH_AT] = key.length;
    this.#bytes.set(key, record * WORD_BYTES + KEY_AT);
    return record;
  }

  #holds(record: number, key: Uint8Array): boolean {
    const bytes = this.#bytes;
    const { length } = key;
    if (bytes[record * WORD_BYTES + KEY_LENGTH_AT] !== length) return false;
    const start = record * WORD_BYTES + KEY_AT;
    for (let i = 0; i < length; i++) if (bytes[start + i] !== key[i]) return false;
    return true;
  }

  #reserveSlot(): boolean {
    const old = this.#slots;
    if (4 * this.#count < old.length) return true;
    if (this.sizeBytes + old.byteLength > this.#limitBytes) return false;
    const slots = new Int32Array(2 * old.length);
    // A record that finds no slot is lost, which only costs a miss.
    for (let at = 0; at < old.length; at += 2) if (old[at + 1] !== 0) link(slots, old[at]!, old[at + 1]!);
    this.#slots = slots;
    return true;
  }

  #reserveWords(size: number): boolean {
    const old = this.words;
    if (this.#usedWords + size <= old.length) return true;
    const allowed = Math.floor((this.#limitBytes - this.#slots.byteLength) / WORD_BYTES);
    if (this.#usedWords + size > allowed) return false;
    this.words = new Float64Array(Math.min(2 * old.length, allowed));
    const bytes = new Uint8Array(this.words.buffer);
    bytes.set(this.#bytes);
    this.#bytes = bytes;
    return true;
  }
}

/** Inserts a record into the first free slot for its hash. Returns false if there is none. */
function link(slots: Int32Array, hash: number, record: number): boolean {
  const mask = slots.length - 1;
  for (let probe = 0; probe < MAX_PROBES; probe++) {
    const at = ((hash + probe) << 1) & mask;
    if (slots[at + 1] !== 0) continue;
    slots[at] = hash;
    slots[at + 1] = record;
    return true;
  }
  return false;
}

/** Mixes the key's hash, so that its last bytes affect both the shard and the slot. */
export function hashOf(key: Uint8Array): number {
  let hash = hashKey(key);
  hash = Math.imul(hash ^ (hash >>> 16), 0x85ebca6b);
  return hash ^ (hash >>> 15);
}
