/**
 * The tables' bloom filter beside the package bloomfilter, sized for the rate of false positives that
 * ours shows. Each key costs one call into WebAssembly, which the engine does not pay.
 */
import { readFileSync } from 'node:fs';
import { instantiateSync } from '@assemblyscript/loader';
import { filterBlocks } from '../../../src/storage/tables/format/format.ts';
import { createWasmMemory, WASM_PAGE_BYTES } from '../../../src/storage/wasm_module.ts';
import { Keys, textOf } from './keys.ts';
import { expect, type Side, type Subject } from './subject.ts';

const BITS_PER_KEY = 10;
const BLOCK_BYTES = 64;
const BITS_AT = WASM_PAGE_BYTES;
const KEY_AT = BITS_AT - BLOCK_BYTES;
/** Not a literal in the import, because the package has no types. */
const LIBRARY: string = 'bloomfilter';

interface Filter extends Omit<Subject, 'operations'> {
  clear(): void;
  add(key: Buffer): void;
  /** 1 if the key may be present, else 0. */
  test(key: Buffer): number;
}

type BloomCall = (bits: number, blocks: number, key: number, length: number) => number;

function inWasm(entries: number, wasmFile: string): Filter {
  const blocks = filterBlocks(entries, BITS_PER_KEY);
  const endAt = BITS_AT + blocks * BLOCK_BYTES;
  const memory = createWasmMemory(endAt, endAt);
  const { exports } = instantiateSync(readFileSync(wasmFile), { env: { memory } }).instance;
  const { bloomAdd, bloomTest } = exports as Record<'bloomAdd' | 'bloomTest', BloomCall>;
  const bytes = new Uint8Array(memory.buffer);
  const stage = (key: Buffer): number => {
    const { length } = key;
    for (let i = 0; i < length; i++) bytes[KEY_AT + i] = key[i]!;
    return length;
  };
  return {
    describe: () => 'blocked filter',
    wasmBytes: () => endAt - BITS_AT,
    clear: () => bytes.fill(0, BITS_AT, endAt),
    add: (key) => bloomAdd(BITS_AT, blocks, KEY_AT, stage(key)),
    test: (key) => bloomTest(BITS_AT, blocks, KEY_AT, stage(key)),
  };
}

async function inJavaScript(entries: number, falseRate: number): Promise<Filter> {
  const { BloomFilter } = await import(LIBRARY);
  let filter: { add(key: string): void; test(key: string): boolean };
  return {
    describe: () => LIBRARY,
    clear() {
      filter = BloomFilter.withTargetError(entries, falseRate);
    },
    add: (key) => filter.add(textOf(key)),
    test: (key) => (filter.test(textOf(key)) ? 1 : 0),
  };
}

export async function bloomSubject(side: Side, entries: number, wasmFile: string): Promise<Subject> {
  const stored = new Keys(entries, 'stored');
  const missing = new Keys(entries, 'missing');
  const build = (filter: Filter): void => {
    filter.clear();
    stored.visit(entries, filter.add);
  };
  const falseRateOf = (filter: Filter): number => {
    let found = 0;
    missing.visit(entries, (key) => {
      found += filter.test(key);
    });
    return found / entries;
  };
  const ours = inWasm(entries, wasmFile);
  build(ours);
  const falseRate = falseRateOf(ours);
  const filter = side === 'kvorum' ? ours : await inJavaScript(entries, falseRate);
  return {
    ...filter,
    describe: () => `${filter.describe()}, ${(100 * falseRateOf(filter)).toFixed(2)} % false positives`,
    operations: {
      build: { count: entries, run: () => build(filter) },
      hit: new Keys(entries, 'found').reads((key) => expect('the test of a stored key', filter.test(key), 1)),
      miss: { count: entries, run: () => falseRateOf(filter) },
    },
  };
}
