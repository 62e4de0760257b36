// WASM exports that build, decode and search table blocks in any memory (block_builder.ts, block_reader.ts).

export {
  addEntry,
  beginTable,
  drained,
  finishBlock,
  initBuilder,
} from './block_builder';
export { decodeBlock, seekInBlock } from './block_reader';
