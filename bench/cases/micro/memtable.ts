/**
 * The memtable beside a `Map` whose keys are sorted once, when it is full. That is all that a flush needs,
 * but it could not serve scans between writes. Both sides copy a value of 100 bytes in and out, the latter
 * with the same allocator.
 */
import { Slab, VALUE_SLAB_BYTES } from '../../../src/foundation/encoding/slab.ts';
import { Keys, textOf } from './keys.ts';
import { emptyMemtable } from './skiplist.ts';
import { expect, type Side, type Subject } from './subject.ts';

const VALUE_BYTES = 100;

interface Table extends Omit<Subject, 'operations'> {
  clear(): void;
  put(key: Buffer, value: Uint8Array, revision: number): void;
  /** Does the work that the puts have deferred. */
  finish?(): void;
  get(key: Buffer): Uint8Array | undefined;
}

function inWasm(entries: number): Table {
  const memtable = emptyMemtable(entries);
  return {
    describe: () => 'Memtable',
    wasmBytes: () => memtable.usedBytes,
    clear: () => memtable.reset(),
    put: (key, value, revision) => memtable.put(key, value, revision, revision, 1, 0, 0, 0n, 0),
    finish: () => memtable.linkAll(),
    get: (key) => memtable.getCopy(key),
  };
}

/** It keeps neither revisions nor older versions, which favours it. */
function inJavaScript(): Table {
  const slab = new Slab(VALUE_SLAB_BYTES);
  const index = new Map<string, Uint8Array>();
  let sorted: string[] = [];
  return {
    describe: () => `Map of ${sorted.length} keys, sorted once`,
    clear() {
      index.clear();
      sorted = [];
    },
    put: (key, value) => index.set(textOf(key), slab.copy(value)),
    finish() {
      sorted = [...index.keys()].sort();
    },
    get(key) {
      const value = index.get(textOf(key));
      return value && slab.copy(value);
    },
  };
}

export function memtableSubject(side: Side, entries: number): Subject {
  const table = side === 'kvorum' ? inWasm(entries) : inJavaScript();
  const stored = new Keys(entries, 'stored');
  const value = new Uint8Array(VALUE_BYTES);
  const put = (key: Buffer, rank: number): void => {
    value[0] = rank;
    table.put(key, value, rank);
  };
  const fill = (): void => {
    table.clear();
    stored.visit(entries, put);
    table.finish?.();
  };
  return {
    ...table,
    operations: {
      put: { count: entries, run: fill },
      hit: new Keys(entries, 'found').reads((key, rank) =>
        expect('a value', table.get(key)![0]!, rank & 255),
      ),
      miss: new Keys(entries, 'missing').reads((key) => expect('a length', table.get(key)?.length ?? 0, 0)),
    },
  };
}
