// WASM exports for the microbenchmarks only. The engine uses the bloom filter inside its flushes and lookups.

import { addHashToBloom, BLOOM_SEED, bloomMayContainHash } from './bloom';
import { hashBytes } from './hash';

export function bloomAdd(bits: u32, blocks: u32, key: u32, length: u32): void {
  addHashToBloom(bits, blocks, hashBytes(key, length, BLOOM_SEED));
}

export function bloomTest(bits: u32, blocks: u32, key: u32, length: u32): bool {
  return bloomMayContainHash(bits, blocks, hashBytes(key, length, BLOOM_SEED));
}
