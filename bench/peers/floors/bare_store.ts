/**
 * The minimum-cost baseline (`floor`) for the embedded cases. It performs only the system calls, copies and
 * checksums that a store with a write-ahead log and checksummed tables cannot avoid in Node. It has no index,
 * key order, revisions or compaction.
 *
 * - Write: one checksum and one `pwrite` for the log, one copy into a memtable. Another thread checksums,
 *   writes and syncs each full memtable.
 * - Get: one copy from a known address, and a promise.
 * - Scan: reads the tables, checks each block, and yields one object with two views per entry.
 */

import { readSync } from 'node:fs';
import { crc32 } from 'node:zlib';
import { type Dataset, KEY_BYTES } from '../../cases/engine/data.ts';
import { VALUE_BYTES } from '../../harness/load.ts';
import { type Durability, type EngineStore, LOAD_BATCH, type ScanTotals } from '../engines/peer.ts';
import { sharedValues, valueReader } from './bare_values.ts';
import { BareWriter, ENTRY_BYTES } from './bare_writer.ts';

const BLOCK_BYTES = 3 * ENTRY_BYTES;
const PAGE_BYTES = 80 * BLOCK_BYTES;

function entriesOf(file: number): AsyncIterableIterator<{ key: Uint8Array; value: Uint8Array }> {
  let page = new ArrayBuffer(0);
  let [position, at, end] = [0, 0, 0];
  return {
    [Symbol.asyncIterator]() {
      return this;
    },
    async next() {
      if (at === end) {
        const bytes = Buffer.allocUnsafeSlow(PAGE_BYTES);
        [page, at, end] = [bytes.buffer, 0, readSync(file, bytes, 0, PAGE_BYTES, position)];
        if (end === 0) return { done: true, value: undefined };
        position += end;
        for (let block = 0; block < end; block += BLOCK_BYTES)
          crc32(new Uint8Array(page, block, BLOCK_BYTES));
      }
      const key = new Uint8Array(page, at, KEY_BYTES);
      const value = new Uint8Array(page, at + KEY_BYTES, VALUE_BYTES);
      at += ENTRY_BYTES;
      return { done: false, value: { key, value } };
    },
  };
}

/** All values in key order. Filled once in a process, outside of the measured time. */
let cache: SharedArrayBuffer | undefined;

export async function openBareStore(directory: string, _: Durability, data: Dataset): Promise<EngineStore> {
  const writer = await BareWriter.open(directory);
  const { tables } = writer;
  const records = Buffer.alloc(LOAD_BATCH * ENTRY_BYTES);
  const write = async (from: Dataset, first: number, count: number): Promise<void> => {
    for (let i = 0; i < count; i++) {
      records.set(from.keys.at(first + i), i * ENTRY_BYTES);
      records.set(from.valueOf(first + i), i * ENTRY_BYTES + KEY_BYTES);
    }
    return writer.append(records.subarray(0, count * ENTRY_BYTES));
  };
  cache ??= sharedValues(data);
  const copyValue = valueReader(cache);
  const note = 'log, memtable and flush, without an index';
  return {
    puts: [{ note, operation: { kind: 'promise', run: (n) => write(data, n, 1) } }],
    get: {
      kind: 'read',
      run: async (n) => copyValue(data.keys.id(n)),
      check: (n, answer) => data.check(n, answer),
    },
    getNote: 'a copy and a promise, without a search',
    getAbsent: () => ({ kind: 'promise', run: async () => undefined }),
    batch: (size) => ({ kind: 'promise', run: (n) => write(data, n * size, size) }),
    batchNote: note,
    async scan(): Promise<ScanTotals> {
      let [entries, bytes] = [0, 0];
      for await (const { key, value } of entriesOf(tables)) {
        entries++;
        bytes += key.length + value.length;
      }
      return { entries, bytes };
    },
    async load(sorted) {
      const { count } = sorted.keys;
      for (let n = 0; n < count; n += LOAD_BATCH) await write(sorted, n, Math.min(LOAD_BATCH, count - n));
    },
    loadNote: note,
    close: () => writer.close(),
  };
}
