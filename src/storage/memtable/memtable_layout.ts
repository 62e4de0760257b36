/**
 * Field offsets in a memtable's memory, for code that reads it through typed arrays. All access to node and
 * version fields uses these constants.
 *
 * Keep them in sync with docs/formats/memtable.md and with the writer in assembly/ (arena.ts, skiplist.ts,
 * memtable.ts).
 */

export const HEADER = 4096;
export const HEAD_NODE = HEADER + 256;

/** A skiplist node's tower of next pointers precedes it, with level 0 closest to the node. */
export const NODE_NEXT = -4;
export const NODE_VERSIONS = 0;
export const NODE_KEY_LENGTH = 8;
export const NODE_KEY = 12;
export const MAX_TOWER_BYTES = 48;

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
