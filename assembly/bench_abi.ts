// WASM exports for the microbenchmarks only. The engine uses the bloom filter inside its flushes and lookups.

import { addHashToBloom, BLOOM_SEED, bloomMayContainHash } from './bloom';
import { hashBytes } from './hash';

export function bloomAdd(bits: u32, blocks: u32, key: u32, length: u32): void {
  addHashToBloom(bits, blocks, hashBytes(key, length, BLOOM_SEED));
}

export function bloomTest(bits: u32, blocks: u32, key: u32, length: u32): bool {
  return bloomMayContainHash(bits, blocks, hashBytes(key, length, BLOOM_SEED));
}

/** Adds `count` keys that lie one after the other, as a flush does. */
export function bloomAddAll(bits: u32, blocks: u32, keys: u32, length: u32, count: u32): void {
  for (let i: u32 = 0; i < count; i++) bloomAdd(bits, blocks, keys + i * length, length);
}

/** Returns how many of `count` such keys may be present. */
export function bloomTestAll(bits: u32, blocks: u32, keys: u32, length: u32, count: u32): u32 {
  let found: u32 = 0;
  for (let i: u32 = 0; i < count; i++) found += bloomTest(bits, blocks, keys + i * length, length) as u32;
  return found;
}
