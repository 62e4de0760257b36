/**
 * The index section of a table: the location and upper key bound of each block.
 *
 *     index := count:u32 keysLength:u32 entry x count  keys  crc:u32
 *     entry := keyOffset:u32 (into keys) keyLength:u32 offset:u32 length:u32 (as stored, with trailer)
 *              largestRevision:f64 blockCrc:u32 rawLength:u32 (of the payload) 0:u32 0:u32      40 B
 *
 * An entry's key is a separator: >= every key of its block and < every key of the next block. If a key's
 * versions continue in the next block, the separator is that key. The block cache uses the last two words in
 * memory. They are zero in the file.
 *
 * Invariants of a decoded section:
 * - Blocks are contiguous from offset 0 to the filter.
 * - Separators are contiguous in `keys` and never decrease.
 */

import { viewOf } from '../../../foundation/encoding/byte_views.ts';
import { compareKeys } from '../../../foundation/record.ts';
import { MAX_ENTRY_KEY_BYTES, MAX_PAYLOAD_BYTES, TRAILER_BYTES } from './block_layout.ts';
import { CRC_BYTES, type Decoded, decodeFailure, hasValidCrc, sealSection } from './format.ts';

/** Beyond this length, a native comparison is faster than a loop. */
const LONG_KEY_BYTES = 256;

export const INDEX_HEADER_BYTES = 8;
export const INDEX_ENTRY_BYTES = 40;
export const INDEX_ENTRY = {
  keyOffset: 0,
  keyLength: 4,
  offset: 8,
  length: 12,
  largestRevision: 16,
  blockCrc: 24,
  rawLength: 28,
  /** Used by the block cache in memory. Zero in the file. */
  cacheFrame: 32,
  cacheWord: 36,
} as const;
/** Minimum payload size: one entry, one restart point and the restart count. */
const MIN_PAYLOAD_BYTES = 16;

/**
 * Returns a short key s with lastKey <= s < nextFirstKey, or `lastKey` if the two are equal. The result may
 * be a view of either argument.
 * REQUIRES: lastKey <= nextFirstKey.
 */
export function shortSeparator(lastKey: Uint8Array, nextFirstKey: Uint8Array): Uint8Array {
  const minLength = Math.min(lastKey.length, nextFirstKey.length);
  let common = 0;
  while (common < minLength && lastKey[common] === nextFirstKey[common]) common++;
  // `lastKey` is a prefix of the next key, or cannot be shortened.
  if (common + 1 >= lastKey.length || common === nextFirstKey.length) return lastKey;
  if (lastKey[common]! + 1 < nextFirstKey[common]!) return incrementedPrefix(lastKey, common);
  if (nextFirstKey.length > common + 1) return nextFirstKey.subarray(0, common + 1);
  for (let at = common + 1; at + 1 < lastKey.length; at++)
    if (lastKey[at] !== 0xff) return incrementedPrefix(lastKey, at);
  return lastKey;
}

/**
 * Like `shortSeparator`, but returns a key just below `nextFirstKey`, so that a range that ends before the
 * next block does not read it.
 */
export function lateSeparator(lastKey: Uint8Array, nextFirstKey: Uint8Array): Uint8Array {
  const at = nextFirstKey.length - 1;
  let late = nextFirstKey.subarray(0, at);
  if (nextFirstKey[at]! > 0) {
    late = new Uint8Array(at + 2).fill(0xff);
    late.set(nextFirstKey);
    late[at] = late[at]! - 1;
  }
  return compareKeys(late, lastKey) > 0 && late.length <= MAX_ENTRY_KEY_BYTES ? late : lastKey;
}

/** Returns a copy of the key up to and including `at`, with that last byte incremented. */
function incrementedPrefix(key: Uint8Array, at: number): Uint8Array {
  const result = new Uint8Array(key.subarray(0, at + 1));
  result[at] = result[at]! + 1;
  return result;
}

/** Collects entries for the index of one table. */
export class IndexBuilder {
  count = 0;
  #entries: DataView = new DataView(new ArrayBuffer(256 * INDEX_ENTRY_BYTES));
  #keys = new Uint8Array(8192);
  #keysLength = 0;

  /**
   * Adds the next block in file order. `offset` and `length` describe the stored block, including its
   * trailer.
   */
  add(
    separator: Uint8Array,
    offset: number,
    length: number,
    largestRevision: number,
    blockCrc: number,
    rawLength: number,
  ): void {
    const at = this.count * INDEX_ENTRY_BYTES;
    if (at === this.#entries.byteLength) {
      const larger = new Uint8Array(2 * at);
      larger.set(new Uint8Array(this.#entries.buffer));
      this.#entries = viewOf(larger);
    }
    const keysEnd = this.#keysLength + separator.length;
    if (keysEnd > this.#keys.length) {
      const larger = new Uint8Array(Math.max(keysEnd, 2 * this.#keys.length));
      larger.set(this.#keys);
      this.#keys = larger;
    }
    this.#keys.set(separator, this.#keysLength);
    const entries = this.#entries;
    entries.setUint32(at + INDEX_ENTRY.keyOffset, this.#keysLength, true);
    entries.setUint32(at + INDEX_ENTRY.keyLength, separator.length, true);
    entries.setUint32(at + INDEX_ENTRY.offset, offset, true);
    entries.setUint32(at + INDEX_ENTRY.length, length, true);
    entries.setFloat64(at + INDEX_ENTRY.largestRevision, largestRevision, true);
    entries.setUint32(at + INDEX_ENTRY.blockCrc, blockCrc, true);
    entries.setUint32(at + INDEX_ENTRY.rawLength, rawLength, true);
    this.#keysLength = keysEnd;
    this.count++;
  }

  encode(): Uint8Array {
    const entriesBytes = this.count * INDEX_ENTRY_BYTES;
    const section = new Uint8Array(INDEX_HEADER_BYTES + entriesBytes + this.#keysLength + CRC_BYTES);
    const view = viewOf(section);
    view.setUint32(0, this.count, true);
    view.setUint32(4, this.#keysLength, true);
    section.set(new Uint8Array(this.#entries.buffer, 0, entriesBytes), INDEX_HEADER_BYTES);
    section.set(this.#keys.subarray(0, this.#keysLength), INDEX_HEADER_BYTES + entriesBytes);
    return sealSection(section);
  }
}

/** Reads the fields of a validated index section in place. */
export class IndexView {
  readonly count: number;
  /** Offset of the keys within the section. */
  readonly keysAt: number;
  readonly #section: Uint8Array;
  readonly #view: DataView;

  /** REQUIRES: `decodeIndex` has validated the section. */
  constructor(section: Uint8Array) {
    this.#section = section;
    this.#view = viewOf(section);
    this.count = this.#view.getUint32(0, true);
    this.keysAt = INDEX_HEADER_BYTES + this.count * INDEX_ENTRY_BYTES;
  }

  #word(block: number, field: number): number {
    return this.#view.getUint32(INDEX_HEADER_BYTES + block * INDEX_ENTRY_BYTES + field, true);
  }

  /** Returns a view into the section, not a copy. */
  separator(block: number): Uint8Array {
    const start = this.keysAt + this.#word(block, INDEX_ENTRY.keyOffset);
    return this.#section.subarray(start, start + this.#word(block, INDEX_ENTRY.keyLength));
  }

  /**
   * Whether a block has the separator of the one before it, and so holds only older versions of that key.
   * REQUIRES: block > 0.
   */
  continuesKey(block: number): boolean {
    const length = this.#word(block, INDEX_ENTRY.keyLength);
    if (length !== this.#word(block - 1, INDEX_ENTRY.keyLength)) return false;
    if (length > LONG_KEY_BYTES) return compareKeys(this.separator(block), this.separator(block - 1)) === 0;
    const section = this.#section;
    const start = this.keysAt + this.#word(block, INDEX_ENTRY.keyOffset);
    // Separators are contiguous, and neighbours mostly differ at their end.
    for (let at = start + length - 1; at >= start; at--)
      if (section[at] !== section[at - length]) return false;
    return true;
  }

  offset(block: number): number {
    return this.#word(block, INDEX_ENTRY.offset);
  }
  /** Returns the block's stored length, including its trailer. */
  length(block: number): number {
    return this.#word(block, INDEX_ENTRY.length);
  }
  largestRevision(block: number): number {
    const at = INDEX_HEADER_BYTES + block * INDEX_ENTRY_BYTES + INDEX_ENTRY.largestRevision;
    return this.#view.getFloat64(at, true);
  }
  blockCrc(block: number): number {
    return this.#word(block, INDEX_ENTRY.blockCrc);
  }
  rawLength(block: number): number {
    return this.#word(block, INDEX_ENTRY.rawLength);
  }
}

/** Checks an index section whose blocks must fill the file's first `blocksEnd` bytes. */
export function decodeIndex(section: Uint8Array, blocksEnd: number): Decoded<IndexView> {
  if (section.length < INDEX_HEADER_BYTES + INDEX_ENTRY_BYTES + CRC_BYTES)
    return decodeFailure('truncated block index');
  if (!hasValidCrc(section)) return decodeFailure('index checksum mismatch');
  const view = viewOf(section);
  const count = view.getUint32(0, true);
  const keysLength = view.getUint32(4, true);
  if (
    INDEX_HEADER_BYTES + count * INDEX_ENTRY_BYTES + keysLength + CRC_BYTES !== section.length ||
    count === 0
  )
    return decodeFailure('the index length does not match its header');
  const index = new IndexView(section);
  let keyOffset = 0;
  let offset = 0;
  for (let block = 0; block < count; block++) {
    const at = INDEX_HEADER_BYTES + block * INDEX_ENTRY_BYTES;
    const keyLength = view.getUint32(at + INDEX_ENTRY.keyLength, true);
    if (view.getUint32(at + INDEX_ENTRY.keyOffset, true) !== keyOffset)
      return decodeFailure('the key offsets in the index are not contiguous');
    keyOffset += keyLength;
    if (keyLength === 0 || keyLength > MAX_ENTRY_KEY_BYTES || keyOffset > keysLength)
      return decodeFailure('invalid key length in the index');
    if (index.offset(block) !== offset)
      return decodeFailure('the block offsets in the index are not contiguous');
    const length = index.length(block);
    const rawLength = index.rawLength(block);
    offset += length;
    if (length <= TRAILER_BYTES || length > rawLength + TRAILER_BYTES || offset > blocksEnd)
      return decodeFailure('invalid block length in the index');
    if (rawLength < MIN_PAYLOAD_BYTES || rawLength > MAX_PAYLOAD_BYTES)
      return decodeFailure('invalid uncompressed block length in the index');
    const largestRevision = index.largestRevision(block);
    if (!Number.isSafeInteger(largestRevision) || largestRevision < 0)
      return decodeFailure('a revision of the index is out of range');
    if (
      view.getUint32(at + INDEX_ENTRY.cacheFrame, true) !== 0 ||
      view.getUint32(at + INDEX_ENTRY.cacheWord, true) !== 0
    )
      return decodeFailure('a reserved field of the index is not zero');
    if (block > 0 && compareKeys(index.separator(block - 1), index.separator(block)) > 0)
      return decodeFailure('the keys of the index are out of order');
  }
  if (keyOffset !== keysLength) return decodeFailure('unused key bytes at the end of the index');
  if (offset !== blocksEnd)
    return decodeFailure('the data blocks do not end at the offset of the Bloom filter');
  return { ok: true, value: index };
}
