// Sorts the nodes that wait to be linked (skiplist.ts). A merge sort runs over items in free memory, so it
// reads a key again only where two prefixes tie.
//
//   item  +0  u64 prefix  the eight key bytes after those that all keys share
//         +8  u32 node

import { compareBytes, prefixOf } from './compare';
import { sharedPrefix } from './entry';
import { nodeKey, nodeKeyLength } from './skiplist_node';

const ITEM_BYTES: u32 = 16;

export function sortBytes(count: u32): u32 {
  return 2 * ITEM_BYTES * count;
}

/**
 * Sorts the list of `count` nodes from `first` on, and returns its new first node.
 * REQUIRES: `sortBytes(count)` are free at `items`.
 */
export function sortNodes(first: u32, count: u32, items: u32): u32 {
  const bytes = count * ITEM_BYTES;
  let skip = nodeKeyLength(first);
  for (let at = items, node = first; node != 0; at += ITEM_BYTES, node = load<u32>(node - 4)) {
    skip = sharedPrefix(nodeKey(first), skip, nodeKey(node), nodeKeyLength(node));
    store<u32>(at, node, 8);
  }
  for (let at = items; at < items + bytes; at += ITEM_BYTES)
    store<u64>(at, prefixOf(nodeKey(nodeOf(at)), nodeKeyLength(nodeOf(at)), skip));
  for (let width = ITEM_BYTES, spare = items + bytes; width < bytes; width <<= 1) {
    for (let at: u32 = 0; at < bytes; at += 2 * width)
      mergeItems(items + at, items + min(at + width, bytes), items + min(at + 2 * width, bytes), spare + at);
    const merged = spare;
    spare = items;
    items = merged;
  }
  let next: u32 = 0;
  for (let at = items + bytes; at > items; next = nodeOf(at)) {
    at -= ITEM_BYTES;
    store<u32>(nodeOf(at) - 4, next);
  }
  return next;
}

function nodeOf(item: u32): u32 {
  return load<u32>(item, 8);
}

/** Merges [a, middle) and [middle, end). It takes an item without a branch, which would be mispredicted. */
function mergeItems(a: u32, middle: u32, end: u32, to: u32): void {
  let b = middle;
  for (; a < middle && b < end; to += ITEM_BYTES) {
    let takesA = (load<u64>(a) < load<u64>(b)) as u32;
    if (load<u64>(a) == load<u64>(b)) takesA = isBefore(nodeOf(a), nodeOf(b)) as u32;
    v128.store(to, v128.load(b + ((a - b) & (0 - takesA))));
    a += takesA * ITEM_BYTES;
    b += (takesA ^ 1) * ITEM_BYTES;
  }
  for (; a < middle; a += ITEM_BYTES, to += ITEM_BYTES) v128.store(to, v128.load(a));
  for (; b < end; b += ITEM_BYTES, to += ITEM_BYTES) v128.store(to, v128.load(b));
}

function isBefore(a: u32, b: u32): bool {
  return compareBytes(nodeKey(a), nodeKeyLength(a), nodeKey(b), nodeKeyLength(b)) < 0;
}
