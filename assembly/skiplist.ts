// The skiplist: one node per key, in key order. Each node has a tower of forward links and one backward link.
//
//   tower  -4  u32 next        next node on level 0 (atomic), 0 at the end; level 1 at -8, and so on
//   node   +0  u32 versions    newest version of the key (atomic)
//          +4  u32 previous    previous node on level 0, HEAD for the first (atomic)
//          +8  u32 keyLength
//          +12 key             keyLength bytes
//
// The next node's height is chosen in advance, so the writer can copy a key directly to its final address
// after the tower. Node addresses are 4 modulo 8, which makes keys 8-aligned for faster copying and hashing.
// Each level holds about a quarter of the nodes of the level below.
//
// Invariants:
// - A node is complete before it is linked, level 0 first. A concurrent reader never sees a partial node.
// - For each level, SPLICE holds the last node at or before the latest insert. Keys that arrive in order need
//   two comparisons and no search.
//
// Point reads use the hash index, so only scans and flushes need the order. After `deferLinks` the writer
// collects new nodes in an unsorted list, and later sorts and links them together, which saves most cache
// misses. In that list `next` is the next unlinked node and `previous` holds the tower height.

import { alignNode, HEAD, HEIGHT, NEXT_HEIGHT, RANDOM_STATE, SPLICE, TAIL } from './arena';
import { compareBytes } from './compare';

export const MAX_HEIGHT: u32 = 12;
export const NODE_KEY: u32 = 12;

// Per instance: only the writer's instance has unlinked nodes.
let maxUnlinked: u32 = 0;
let unlinked: u32 = 0;
let unlinkedCount: u32 = 0;

export function nodeVersions(node: u32): u32 {
  return atomic.load<u32>(node);
}
export function setNodeVersions(node: u32, version: u32): void {
  atomic.store<u32>(node, version);
}
export function previousNode(node: u32): u32 {
  return atomic.load<u32>(node, 4);
}
export function nodeKeyLength(node: u32): u32 {
  return load<u32>(node, 8);
}
export function nodeKey(node: u32): u32 {
  return node + NODE_KEY;
}
function linkAddress(node: u32, level: u32): u32 {
  return node - 4 - (level << 2);
}
export function nextNode(node: u32): u32 {
  return atomic.load<u32>(node - 4);
}
function spliceAt(level: u32): u32 {
  return load<u32>(SPLICE + (level << 2));
}

/** Returns an upper bound on the size of a node plus the following node's tower. */
export function maxNodeBytes(keyLength: u32): u32 {
  return NODE_KEY + keyLength + (MAX_HEIGHT << 2) + 8;
}

export function nextTowerBytes(): u32 {
  return load<u32>(NEXT_HEIGHT) << 2;
}

/** REQUIRES: a zeroed header. */
export function resetSkiplist(): void {
  unlinked = 0;
  unlinkedCount = 0;
  store<u32>(HEIGHT, 1);
  store<u32>(TAIL, HEAD);
  store<u32>(RANDOM_STATE, 0x9e3779b9);
  drawHeight();
  for (let level: u32 = 0; level < MAX_HEIGHT; level++) store<u32>(SPLICE + (level << 2), HEAD);
}

function compareNode(node: u32, key: u32, length: u32): i32 {
  return compareBytes(nodeKey(node), nodeKeyLength(node), key, length);
}

/** Returns the last node before the key, or HEAD if there is none. */
export function findBefore(key: u32, length: u32): u32 {
  let node: u32 = HEAD;
  let known: u32 = 0;
  for (let level = load<u32>(HEIGHT); level > 0; ) {
    const next = atomic.load<u32>(linkAddress(node, level - 1));
    if (next != known && next != 0 && compareNode(next, key, length) < 0) {
      node = next;
      continue;
    }
    known = next;
    level--;
  }
  return node;
}

/** Returns true if the key belongs directly after the splice on this level. */
function fitsSplice(level: u32, key: u32, length: u32): bool {
  const before = spliceAt(level);
  const next = load<u32>(linkAddress(before, level));
  if (next != 0 && compareNode(next, key, length) < 0) return false;
  return before == HEAD || compareNode(before, key, length) < 0;
}

/**
 * Moves SPLICE to a key: climbs to the first level that fits, then descends. REQUIRES: the key is not linked.
 */
function seekSplice(key: u32, length: u32): void {
  const height = load<u32>(HEIGHT);
  let level: u32 = 0;
  while (level < height && !fitsSplice(level, key, length)) level++;
  let node: u32 = level < height ? spliceAt(level) : HEAD;
  let known: u32 = 0;
  while (level > 0) {
    // A non-atomic load is enough, because this thread is the only writer.
    const next = load<u32>(linkAddress(node, level - 1));
    if (next != known && next != 0 && compareNode(next, key, length) < 0) {
      node = next;
      continue;
    }
    known = next;
    level--;
    store<u32>(SPLICE + (level << 2), node);
  }
}

/** Picks a random tower height for the next node. */
function drawHeight(): void {
  let x = load<u32>(RANDOM_STATE);
  x ^= x << 13;
  x ^= x >> 17;
  x ^= x << 5;
  store<u32>(RANDOM_STATE, x);
  const height: u32 = 1 + (ctz<u32>(x | 0x400000) >> 1);
  store<u32>(NEXT_HEIGHT, height < MAX_HEIGHT ? height : MAX_HEIGHT);
}

/**
 * Adds a node whose key is already in place after its header. Returns the address for the next node.
 * REQUIRES: the key is not in the list; `nextTowerBytes` are free before `node`, and `maxNodeBytes(length)`
 * from `node` on.
 */
export function insertNode(node: u32, length: u32, version: u32): u32 {
  assert(node > HEAD && (node & 7) == 4, 'a node lies where none can be');
  const height = load<u32>(NEXT_HEIGHT);
  store<u32>(node, version);
  store<u32>(node, length, 8);
  if (fitsSplice(0, nodeKey(node), length)) linkAtSplice(node, height);
  else {
    store<u32>(node, height, 4);
    store<u32>(linkAddress(node, 0), unlinked);
    unlinked = node;
    if (++unlinkedCount > maxUnlinked) linkAll();
  }
  drawHeight();
  return alignNode(node + NODE_KEY + length + nextTowerBytes());
}

/** Lets up to `count` nodes stay unlinked. Scans through other instances do not see them. */
export function deferLinks(count: u32): void {
  maxUnlinked = count;
}

/** Links all unlinked nodes, in key order. */
export function linkAll(): void {
  if (unlinkedCount == 0) return;
  for (let node = takeSorted(unlinkedCount); node != 0; ) {
    const next = load<u32>(linkAddress(node, 0));
    seekSplice(nodeKey(node), nodeKeyLength(node));
    linkAtSplice(node, load<u32>(node, 4));
    node = next;
  }
  unlinkedCount = 0;
}

/**
 * Merge sort: removes `count` nodes (at least one) from the unlinked list and returns them as a sorted list.
 */
function takeSorted(count: u32): u32 {
  if (count == 1) {
    const node = unlinked;
    unlinked = load<u32>(linkAddress(node, 0));
    store<u32>(linkAddress(node, 0), 0);
    return node;
  }
  let a = takeSorted(count >> 1);
  let b = takeSorted(count - (count >> 1));
  let first: u32 = 0;
  let last: u32 = 0;
  while (a != 0) {
    const aFirst = compareNode(a, nodeKey(b), nodeKeyLength(b)) < 0;
    const smaller = select<u32>(a, b, aFirst);
    b = select<u32>(b, a, aFirst);
    a = load<u32>(linkAddress(smaller, 0));
    if (last == 0) first = smaller;
    else store<u32>(linkAddress(last, 0), smaller);
    last = smaller;
  }
  store<u32>(linkAddress(last, 0), b);
  return first;
}

function linkAtSplice(node: u32, height: u32): void {
  const key = nodeKey(node);
  const length = nodeKeyLength(node);
  if (height > load<u32>(HEIGHT)) store<u32>(HEIGHT, height);
  const before = spliceAt(0);
  const after = nextNode(before);
  assert(before == HEAD || compareNode(before, key, length) < 0, 'the skiplist lost its order');
  assert(after == 0 || compareNode(after, key, length) > 0, 'the skiplist lost its order');
  store<u32>(node, before, 4);
  for (let level: u32 = 0; level < height; level++) {
    const place = linkAddress(spliceAt(level), level);
    store<u32>(linkAddress(node, level), load<u32>(place));
    atomic.store<u32>(place, node);
    store<u32>(SPLICE + (level << 2), node);
  }
  if (after == 0) atomic.store<u32>(TAIL, node);
  else atomic.store<u32>(after, node, 4);
}
