// The key hash: a seeded multiply-and-fold over eight-byte words. It is not cryptographic.
//
// The seed makes collisions differ between memories. Every step is a bijection of the state, so keys that
// differ in a single word never collide in the 64-bit result. Up to seven bytes past the end of the key may
// be read, without affecting the result.

const MULTIPLIER: u64 = 0x9e3779b97f4a7c15;
const FINAL_MULTIPLIER: u64 = 0xd6e8feb86659fd93;

function mix(state: u64, word: u64): u64 {
  const product = (state ^ word) * MULTIPLIER;
  return product ^ (product >> 32);
}

export function hashBytes(key: u32, length: u32, seed: u64): u64 {
  let state = mix(seed, length as u64);
  let at: u32 = 0;
  for (; at + 8 <= length; at += 8) state = mix(state, load<u64>(key + at));
  const rest = length - at;
  if (rest != 0) state = mix(state, load<u64>(key + at) << ((64 - (rest << 3)) as u64));
  state *= FINAL_MULTIPLIER;
  return state ^ (state >> 32);
}

/** Returns the 32 bits of a key's hash that the hash index stores. */
export function fragmentOf(key: u32, length: u32, seed: u64): u32 {
  return (hashBytes(key, length, seed) >> 32) as u32;
}
