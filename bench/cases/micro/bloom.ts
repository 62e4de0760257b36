/**
 * The tables' bloom filter beside the same design in plain JavaScript, which hashes a key's bytes in place.
 *
 * `build`, `hit` and `miss` take one key at a time, so WebAssembly pays a copy and a call for each. The
 * engine pays neither, because its keys are in that memory already. The operations `in one call` measure
 * that.
 */
import { readFileSync } from 'node:fs';
import { instantiateSync } from '@assemblyscript/loader';
import { filterBlocks } from '../../../src/storage/tables/format/format.ts';
import { createWasmMemory, WASM_PAGE_BYTES } from '../../../src/storage/wasm_module.ts';
import { KEY_BYTES, Keys } from './keys.ts';
import { expect, type Side, type Subject } from './subject.ts';

const BITS_PER_KEY = 10;
const BLOCK_BYTES = 64;
const BLOCK_WORDS = BLOCK_BYTES / 4;
const PROBES = 7;
const BITS_AT = WASM_PAGE_BYTES;
const KEY_AT = BITS_AT - BLOCK_BYTES;

interface Filter extends Omit<Subject, 'operations'> {
  clear(): void;
  add(key: Buffer): void;
  /** 1 if the key may be present, else 0. */
  test(key: Buffer): number;
  /** Puts a list of keys where the filter reads it best. `testAll` counts those that may be present. */
  load(keys: Uint8Array): { addAll(): void; testAll(): number };
}

type BloomCall = (bits: number, blocks: number, key: number, length: number, count?: number) => number;
const LISTS = 3;

function inWasm(entries: number, wasmFile: string): Filter {
  const blocks = filterBlocks(entries, BITS_PER_KEY);
  const endAt = BITS_AT + blocks * BLOCK_BYTES;
  const sizeBytes = endAt + LISTS * entries * KEY_BYTES + BLOCK_BYTES;
  const memory = createWasmMemory(sizeBytes, sizeBytes);
  const { exports } = instantiateSync(readFileSync(wasmFile), { env: { memory } }).instance;
  const { bloomAdd, bloomTest, bloomAddAll, bloomTestAll } = exports as Record<
    'bloomAdd' | 'bloomTest' | 'bloomAddAll' | 'bloomTestAll',
    BloomCall
  >;
  const bytes = new Uint8Array(memory.buffer);
  let freeAt = endAt;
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
    load(keys) {
      const at = freeAt;
      freeAt += keys.length;
      bytes.set(keys, at);
      return {
        addAll: () => bloomAddAll(BITS_AT, blocks, at, KEY_BYTES, entries),
        testAll: () => bloomTestAll(BITS_AT, blocks, at, KEY_BYTES, entries),
      };
    },
  };
}

/** MurmurHash3 of 32 bits, for a key whose length is a multiple of four. */
function hashOf(bytes: Uint8Array, from: number, length: number): number {
  let hash = length;
  for (let at = from; at < from + length; at += 4) {
    const word = bytes[at]! | (bytes[at + 1]! << 8) | (bytes[at + 2]! << 16) | (bytes[at + 3]! << 24);
    const mixed = Math.imul(word, 0xcc9e2d51);
    hash ^= Math.imul((mixed << 15) | (mixed >>> 17), 0x1b873593);
    hash = (Math.imul((hash << 13) | (hash >>> 19), 5) + 0xe6546b64) | 0;
  }
  hash = Math.imul(hash ^ (hash >>> 16), 0x85ebca6b);
  hash = Math.imul(hash ^ (hash >>> 13), 0xc2b2ae35);
  return hash ^ (hash >>> 16);
}

/** The top nine bits of each further multiple select a bit of the block. */
const nextProbe = (probe: number): number => Math.imul(probe, 0x9e3779b9);

function inJavaScript(entries: number): Filter {
  const blocks = filterBlocks(entries, BITS_PER_KEY);
  let words = new Int32Array(0);
  const blockOf = (hash: number): number => ((hash >>> 1) % blocks) * BLOCK_WORDS;
  const add = (bytes: Uint8Array, at: number, length: number): void => {
    let probe = hashOf(bytes, at, length);
    const block = blockOf(probe);
    for (let left = PROBES; left > 0; left--) {
      probe = nextProbe(probe);
      words[block + (probe >>> 28)]! |= 1 << (probe >>> 23);
    }
  };
  const test = (bytes: Uint8Array, at: number, length: number): number => {
    let probe = hashOf(bytes, at, length);
    const block = blockOf(probe);
    for (let left = PROBES; left > 0; left--) {
      probe = nextProbe(probe);
      if (((words[block + (probe >>> 28)]! >>> (probe >>> 23)) & 1) === 0) return 0;
    }
    return 1;
  };
  return {
    describe: () => 'blocked filter in an Int32Array',
    clear() {
      // Allocated here, so that it counts as the filter's memory.
      words = words.length === 0 ? new Int32Array(blocks * BLOCK_WORDS) : words.fill(0);
    },
    add: (key) => add(key, 0, key.length),
    test: (key) => test(key, 0, key.length),
    load: (keys) => ({
      addAll() {
        for (let at = 0; at < keys.length; at += KEY_BYTES) add(keys, at, KEY_BYTES);
      },
      testAll() {
        let found = 0;
        for (let at = 0; at < keys.length; at += KEY_BYTES) found += test(keys, at, KEY_BYTES);
        return found;
      },
    }),
  };
}

export function bloomSubject(side: Side, entries: number, wasmFile: string): Subject {
  const stored = new Keys(entries, 'stored');
  const found = new Keys(entries, 'found');
  const missing = new Keys(entries, 'missing');
  const filter = side === 'kvorum' ? inWasm(entries, wasmFile) : inJavaScript(entries);
  const lists = {
    stored: filter.load(stored.bytes),
    found: filter.load(found.bytes),
    missing: filter.load(missing.bytes),
  };
  const rebuild = (addAll: () => void) => ({
    count: entries,
    run() {
      filter.clear();
      addAll();
    },
  });
  const countFalse = (): number => {
    let count = 0;
    missing.visit(entries, (key) => {
      count += filter.test(key);
    });
    return count;
  };
  return {
    ...filter,
    describe: () => `${filter.describe()}, ${((100 * countFalse()) / entries).toFixed(2)} % false positives`,
    operations: {
      build: rebuild(() => stored.visit(entries, filter.add)),
      hit: found.reads((key) => expect('the test of a stored key', filter.test(key), 1)),
      miss: { count: entries, run: countFalse },
      'build in one call': rebuild(lists.stored.addAll),
      'hit in one call': { count: entries, run: () => expect('the hits', lists.found.testAll(), entries) },
      'miss in one call': { count: entries, run: lists.missing.testAll },
    },
  };
}
