// A node of the skiplist (skiplist.ts), and the tower of links before it.
//
//   tower  -4  u32 next        next node on level 0 (atomic), 0 at the end; level 1 at -8, and so on
//   node   +0  u32 versions    newest version of the key (atomic)
//          +4  u32 previous    previous node on level 0, HEAD for the first (atomic)
//          +8  u32 keyLength
//          +12 key             keyLength bytes

export const NODE_KEY: u32 = 12;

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
export function linkAddress(node: u32, level: u32): u32 {
  return node - 4 - (level << 2);
}
export function nextNode(node: u32): u32 {
  return atomic.load<u32>(node - 4);
}
