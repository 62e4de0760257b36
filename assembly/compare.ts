// Compares byte strings eight bytes at a time.
//
// Up to seven bytes past the end of either string may be read, without affecting the result. The arena and
// the key stages reserve that slack.

/**
 * Compares two strings lexicographically as unsigned bytes. Returns a negative number, zero or a positive
 * number.
 */
export function compareBytes(a: u32, aLength: u32, b: u32, bLength: u32): i32 {
  const shared = aLength < bLength ? aLength : bLength;
  for (let at: u32 = 0; at < shared; at += 8) {
    const difference = load<u64>(a + at) ^ load<u64>(b + at);
    if (difference == 0) continue;
    // WebAssembly has no byte swap, so compare the first differing byte instead of the words.
    const first = at + ((ctz<u64>(difference) as u32) >> 3);
    if (first < shared) return (load<u8>(a + first) as i32) - (load<u8>(b + first) as i32);
  }
  return (aLength - bLength) as i32;
}

export function equalBytes(a: u32, b: u32, length: u32): bool {
  let at: u32 = 0;
  for (; at + 8 <= length; at += 8) {
    if (load<u64>(a + at) != load<u64>(b + at)) return false;
  }
  const rest = length - at;
  if (rest == 0) return true;
  return (load<u64>(a + at) ^ load<u64>(b + at)) << ((64 - (rest << 3)) as u64) == 0;
}

/**
 * Returns the eight key bytes after `skip` as a zero-padded big-endian number, which preserves their order.
 */
export function prefixOf(key: u32, length: u32, skip: u32): u64 {
  if (length <= skip) return 0;
  const rest = length - skip;
  const word = bswap<u64>(load<u64>(key + skip));
  return rest >= 8 ? word : word & ~(u64.MAX_VALUE >> ((rest << 3) as u64));
}
