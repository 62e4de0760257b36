// The bump allocator of one memtable, and the fixed layout at the start of its memory.
//
//   0         4096       8192       8192 + SLOT_BYTES   arenaStart                     top    memory end
//   | statics | header   | slot 0   | slot 1 | ...      | tables, node slabs, versions | free |
//
//   header   +0  u32 top            first free byte of the arena
//            +4  u32 nodeTop        address of the next node in the current slab, after its tower
//            +8  u32 nodeEnd        end of the current node slab
//            +12 u32 hashTable      the hash index in use (published atomically)
//            +16 u32 keyCount
//            +20 u32 recordCount
//            +24 f64 dataBytes      bytes of keys and values of all records
//            +32 f64 largestRevision
//            +40 f64 smallestRevision
//            +48 u64 hashSeed
//            +56 u32 randomState    PRNG state for tower heights
//            +60 u32 height         levels of the skiplist in use
//            +64 u32 tail           last node of level 0, HEAD when empty
//            +68 u32 arenaStart     first byte after the slots
//            +72 u32 nextHeight     tower height of the next node
//            +76 u32 recentRing     the newest records (recent_records.ts)
//            +80 u32 recentMask     the ring's entries minus 1
//            +84 u32 isUnordered    1 once a put had a lower revision than an earlier one
//            +88 slabs              {u32 free, u32 end} for nodes of height 1, 2, and more
//            +128 splice            MAX_HEIGHT x u32: the last insert's predecessors
//            +208 tower of the head node
//            +256 head node
//
//   slot     per-thread scratch space for searches; slot 0 is the writer's
//            +0     key stage       the search key
//            +65664 u32 cursorNode  where a collect call stopped
//            +65668 u32 cursorVersion
//            +65672 batch           BATCH_ENTRIES x {u32 node, u32 version}: collect results
//
// Invariants:
// - Each thread has its own instance and slot. A reader writes only to its slot.
// - Arena memory is never freed before a reset.
// - Every block is 8-aligned. Nodes within their slabs are 4-aligned.
// - At least SLACK bytes after `top` are inside the memory, so eight-byte loads may read past the end of a
//   key.
//
// Nodes live in slabs separate from the values, so a search touches few pages and the slabs stay in the CPU
// caches.

export const HEADER: u32 = 4096;
export const TOP: u32 = HEADER;
export const NODE_TOP: u32 = HEADER + 4;
export const NODE_END: u32 = HEADER + 8;
export const HASH_TABLE: u32 = HEADER + 12;
export const KEY_COUNT: u32 = HEADER + 16;
export const RECORD_COUNT: u32 = HEADER + 20;
export const DATA_BYTES: u32 = HEADER + 24;
export const LARGEST_REVISION: u32 = HEADER + 32;
export const SMALLEST_REVISION: u32 = HEADER + 40;
export const HASH_SEED: u32 = HEADER + 48;
export const RANDOM_STATE: u32 = HEADER + 56;
export const HEIGHT: u32 = HEADER + 60;
export const TAIL: u32 = HEADER + 64;
export const ARENA_START: u32 = HEADER + 68;
export const NEXT_HEIGHT: u32 = HEADER + 72;
export const RECENT_RING: u32 = HEADER + 76;
export const RECENT_MASK: u32 = HEADER + 80;
export const IS_UNORDERED: u32 = HEADER + 84;
/** For each of `SLAB_KINDS` heights, the u32 first free byte and the u32 end of its slab. */
export const SLABS: u32 = HEADER + 88;
export const SLAB_KINDS: u32 = 3;
export const SPLICE: u32 = HEADER + 128;
export const HEAD: u32 = HEADER + 256;
const HEADER_BYTES: u32 = 512;
export const BATCH_ENTRIES: u32 = 256;
// Size of the search key buffer (the stage). It fits the longest stored key (64 KiB + 1) or a bound derived
// from it, plus slack for eight-byte loads.
export const STAGE_BYTES: u32 = 65536 + 128;
export const STAGE: u32 = 8192;
const CURSOR_NODE: u32 = STAGE_BYTES;
const CURSOR_VERSION: u32 = STAGE_BYTES + 4;
const BATCH: u32 = STAGE_BYTES + 8;
export const SLOT_BYTES: u32 = 68 << 10;
export const SLACK: u32 = 64;
const NODE_SLAB_BYTES: u32 = 32768;
const GROW_BYTES: u32 = 4 << 20;
const PAGE_SHIFT: u32 = 16;

/** Address of this thread's scratch slot. */
let slot: u32 = STAGE;

/** REQUIRES: no other thread uses slot `index`, and `index` is below the memory's slot count. */
export function useSlot(index: u32): void {
  assert(BATCH + (BATCH_ENTRIES << 3) <= SLOT_BYTES, 'a slot is too small');
  slot = STAGE + index * SLOT_BYTES;
}
export function stage(): u32 {
  return slot;
}
export function batch(): u32 {
  return slot + BATCH;
}
export function slotEnd(): u32 {
  return slot + SLOT_BYTES;
}
export function setCursor(node: u32, version: u32): void {
  store<u32>(slot + CURSOR_NODE, node);
  store<u32>(slot + CURSOR_VERSION, version);
}
export function cursorNodeOf(): u32 {
  return load<u32>(slot + CURSOR_NODE);
}
export function cursorVersionOf(): u32 {
  return load<u32>(slot + CURSOR_VERSION);
}

/** Rounds up to a node address (4 modulo 8), so that the node's key is 8-aligned. */
export function alignNode(value: u32): u32 {
  return ((value + 3) & ~7) + 4;
}
export function align8(value: u32): u32 {
  return (value + 7) & ~7;
}

/** Empties the arena without zeroing its old contents. */
export function resetArena(slots: u32): void {
  assert(__heap_base <= HEADER, 'static data reaches into the header');
  assert(slots > 0, 'a memory without a slot for its writer');
  memory.fill(HEADER, 0, HEADER_BYTES);
  const start = STAGE + slots * SLOT_BYTES;
  store<u32>(ARENA_START, start);
  store<u32>(TOP, start);
}

/**
 * Grows the memory until `bytes` plus the slack fit after `top`. Returns false if it cannot grow that far.
 */
export function ensureCapacity(bytes: u32): bool {
  const end = (load<u32>(TOP) as u64) + (bytes as u64) + (SLACK as u64);
  const have = (memory.size() as u64) << PAGE_SHIFT;
  if (end <= have) return true;
  const missing = end - have;
  // Grow by a few megabytes at a time. Near the maximum, fall back to the minimum needed.
  const wanted = missing > (GROW_BYTES as u64) ? missing : (GROW_BYTES as u64);
  if (memory.grow(((wanted + 0xffff) >> PAGE_SHIFT) as i32) >= 0) return true;
  return memory.grow(((missing + 0xffff) >> PAGE_SHIFT) as i32) >= 0;
}

/** REQUIRES: ensureCapacity(bytes). */
export function allocate(bytes: u32): u32 {
  const block = load<u32>(TOP);
  assert((block & 7) == 0, 'the arena lost its alignment');
  assert(((block + bytes) as u64) <= (memory.size() as u64) << PAGE_SHIFT, 'allocated past the memory');
  store<u32>(TOP, block + align8(bytes));
  return block;
}

/**
 * Reserves space for a tower, its node of at most `nodeBytes`, and `arenaBytes` more. Returns false and
 * changes nothing if out of memory.
 */
export function reserveCapacity(towerBytes: u32, nodeBytes: u32, arenaBytes: u32): bool {
  if (load<u32>(NODE_TOP) + nodeBytes <= load<u32>(NODE_END)) return ensureCapacity(arenaBytes);
  const needBytes = align8(towerBytes + nodeBytes + 8);
  // Only a quarter of the nodes have more than one link.
  const slabBytes = max(needBytes, towerBytes > 4 ? NODE_SLAB_BYTES >> 2 : NODE_SLAB_BYTES);
  if (!ensureCapacity(slabBytes + arenaBytes + 16)) return false;
  const slab = allocate(slabBytes);
  store<u32>(NODE_TOP, alignNode(slab + towerBytes));
  store<u32>(NODE_END, slab + slabBytes);
  return true;
}
