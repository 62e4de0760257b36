// WASM exports for writing and verifying tables: memtable flush, bloom filters and compression.

export { addHashes, flushStart, flushStep } from './flush';
export { lz4Compress, lz4Decompress } from './lz4';
export { checkEntries } from './verify';
