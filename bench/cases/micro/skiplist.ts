/**
 * The skiplist beside sorted-btree, as an ordered map from a key to its revision.
 *
 * The skiplist lives only inside a memtable, so its insert also pays for the hash index and a version. A seek
 * and a scan copy nothing out: they read each revision, and a scan the key's length too.
 */
import sortedBtree from 'sorted-btree';
import { Memtable, MIN_MEMTABLE_BYTES } from '../../../src/storage/memtable/memtable.ts';
import { BATCH_ENTRIES, MemtableMemory } from '../../../src/storage/memtable/memtable_memory.ts';
import { Keys, textOf } from './keys.ts';
import { expect, type Side, type Subject } from './subject.ts';

const BYTES_PER_ENTRY = 256;
/** Faster at a million keys than the library's default of 32. */
const TREE_NODE_KEYS = 128;
const NO_VALUE = new Uint8Array(0);

/** With the engine's options. Like the engine, the benchmarks reuse its memory. */
export const emptyMemtable = (entries: number): Memtable =>
  new Memtable({ sizeBytes: Math.max(MIN_MEMTABLE_BYTES, entries * BYTES_PER_ENTRY), defersOrder: true });

const newTree = <V>(): sortedBtree.default<string, V> =>
  new sortedBtree.default<string, V>(undefined, (a, b) => (a < b ? -1 : a === b ? 0 : 1), TREE_NODE_KEYS);

interface OrderedMap extends Omit<Subject, 'operations'> {
  fill(keys: Keys): void;
  /** Returns the revision of the first key at or after this one. */
  seek(key: Buffer): number;
  scan(visit: (keyLength: number, revision: number) => void): void;
}

function inWasm(entries: number): OrderedMap {
  const memtable = emptyMemtable(entries);
  const memory = MemtableMemory.attach(memtable.sharedMemory, 0);
  const { wasm } = memory;
  const insert = (key: Buffer, rank: number): void => memtable.put(key, NO_VALUE, rank, rank, 1, 0, 0, 0n, 0);
  return {
    describe: () => 'skiplist',
    wasmBytes: () => memtable.usedBytes,
    fill(keys) {
      memtable.reset();
      keys.visit(entries, insert);
      memtable.linkAll();
    },
    seek(key) {
      wasm.collect(wasm.seek(memory.stageBound(key), 0), -1, entries, 0, 0, 1);
      return memory.modRevision(memory.batchVersion(0));
    },
    scan(visit) {
      for (let node = wasm.first(); node !== 0; node = wasm.cursorNode()) {
        const found = wasm.collect(node, -1, entries, 0, 0, BATCH_ENTRIES);
        for (let i = 0; i < found; i++)
          visit(memory.keyLength(memory.batchNode(i)), memory.modRevision(memory.batchVersion(i)));
      }
    },
  };
}

function inJavaScript(entries: number): OrderedMap {
  const tree = newTree<number>();
  const pair: [string, number] = ['', 0];
  const insert = (key: Buffer, rank: number): boolean => tree.set(textOf(key), rank);
  return {
    describe: () => 'sorted-btree',
    fill(keys) {
      tree.clear();
      keys.visit(entries, insert);
    },
    seek: (key) => tree.getPairOrNextHigher(textOf(key), pair)![1],
    scan: (visit) => tree.forEachPair((key, revision) => visit(key.length, revision)),
  };
}

export function skiplistSubject(side: Side, entries: number): Subject {
  const map = side === 'kvorum' ? inWasm(entries) : inJavaScript(entries);
  const stored = new Keys(entries, 'stored');
  let inOrder = 0;
  const visit = (keyLength: number, revision: number): void => {
    if (keyLength > 0 && revision === inOrder + 1) inOrder++;
  };
  const scan = (): void => {
    inOrder = 0;
    map.scan(visit);
    expect('the number of keys in order', inOrder, entries);
  };
  return {
    ...map,
    operations: {
      insert: { count: entries, run: () => map.fill(stored) },
      seek: new Keys(entries, 'missing').reads((key, rank) => expect('a revision', map.seek(key), rank)),
      scan: { count: entries, run: scan },
    },
  };
}
