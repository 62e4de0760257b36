// WASM exports for point reads of tables (table_lookup.ts). See docs/formats/table_memory.md for the layouts.

export { lookup, mayHold, prepareIndex, resume, seekIndex } from './table_lookup';
