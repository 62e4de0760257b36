/**
 * The floor of the embedded cases: only the system calls, copies and checksums that a store with a write-ahead
 * log and checksummed tables cannot avoid in Node. It has no index, key order, revisions or compaction.
 *
 * - Write: one checksum and one `pwrite` for the log, one copy into a memtable. The thread pool writes and
 *   syncs each full memtable. An overwrite first reads and checks the block with the old version.
 * - Get: one copy from a known address, and a promise.
 * - Scan: reads the tables, checks each block, and yields one object with two views for each entry.
 */
import { closeSync, fstatSync, mkdirSync, openSync, readSync, writeSync } from 'node:fs';
import { type FileHandle, open, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { crc32 } from 'node:zlib';
import { type Data, KEY_BYTES } from '../engine/data.ts';
import { type Durability, type EngineStore, LOAD_BATCH, type Totals } from '../engine/peer.ts';
import { VALUE_BYTES } from '../load.ts';

const ENTRY_BYTES = KEY_BYTES + VALUE_BYTES;
const BLOCK_BYTES = 3 * ENTRY_BYTES;
const PAGE_BYTES = 80 * BLOCK_BYTES;
const MEMTABLE_BYTES = 60_000 * ENTRY_BYTES;
const SLAB_BYTES = 64 * VALUE_BYTES;

class BareWriter {
  readonly #directory: string;
  readonly #tables: FileHandle;
  readonly #record = Buffer.alloc(LOAD_BATCH * ENTRY_BYTES);
  readonly #memtables = [0, 1].map(() => new Uint8Array(MEMTABLE_BYTES));
  #flushing: Promise<void> = Promise.resolve();
  #segment = 0;
  #log: number;
  #usedBytes = 0;

  constructor(directory: string, tables: FileHandle) {
    this.#directory = directory;
    this.#tables = tables;
    this.#log = openSync(this.#logPath(), 'w');
  }

  async write(data: Data, first: number, count: number): Promise<void> {
    const record = this.#record.subarray(0, count * ENTRY_BYTES);
    if (this.#usedBytes + record.length > MEMTABLE_BYTES) await this.#rotate();
    for (let i = 0; i < count; i++) {
      record.set(data.keys.at(first + i), i * ENTRY_BYTES);
      record.set(data.valueOf(first + i), i * ENTRY_BYTES + KEY_BYTES);
    }
    crc32(record);
    writeSync(this.#log, record, 0, record.length, this.#usedBytes);
    this.#memtables[this.#segment % 2]!.set(record, this.#usedBytes);
    this.#usedBytes += record.length;
  }

  async close(): Promise<void> {
    await this.#rotate();
    await this.#flushing;
    closeSync(this.#log);
    await this.#tables.close();
  }

  async #rotate(): Promise<void> {
    await this.#flushing;
    closeSync(this.#log);
    this.#flushing = this.#flush(
      this.#memtables[this.#segment % 2]!.subarray(0, this.#usedBytes),
      this.#logPath(),
    );
    this.#segment++;
    this.#usedBytes = 0;
    this.#log = openSync(this.#logPath(), 'w');
  }

  async #flush(memtable: Uint8Array, logPath: string): Promise<void> {
    await this.#tables.write(memtable);
    await this.#tables.datasync();
    await rm(logPath);
  }

  #logPath(): string {
    return join(this.#directory, `log-${this.#segment}`);
  }
}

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

function readerOf(data: Data): (n: number) => Promise<Uint8Array> {
  if (cache === undefined) {
    cache = new SharedArrayBuffer(data.keys.count * VALUE_BYTES);
    const bytes = new Uint8Array(cache);
    for (let n = 0; n < data.keys.count; n++) bytes.set(data.valueOf(n), data.keys.id(n) * VALUE_BYTES);
  }
  const values = cache;
  let slab = new ArrayBuffer(0);
  let at = SLAB_BYTES;
  return async (n) => {
    if (at === SLAB_BYTES) [slab, at] = [Buffer.allocUnsafeSlow(SLAB_BYTES).buffer, 0];
    const copy = new Uint8Array(slab, at, VALUE_BYTES);
    copy.set(new Uint8Array(values, data.keys.id(n) * VALUE_BYTES, VALUE_BYTES));
    at += VALUE_BYTES;
    return copy;
  };
}

export async function openBareStore(directory: string, _: Durability, data: Data): Promise<EngineStore> {
  mkdirSync(directory, { recursive: true });
  const tables = await open(join(directory, 'tables'), 'a+');
  const writer = new BareWriter(directory, tables);
  const overwrites = fstatSync(tables.fd).size > 0;
  const block = Buffer.alloc(BLOCK_BYTES);
  const put = (n: number): Promise<void> => {
    if (overwrites) {
      readSync(tables.fd, block, 0, BLOCK_BYTES, data.keys.id(n) * ENTRY_BYTES);
      crc32(block);
    }
    return writer.write(data, n, 1);
  };
  const note = 'log, memtable and flush, without an index';
  return {
    puts: [{ note, operation: { kind: 'promise', run: put } }],
    get: { kind: 'read', run: readerOf(data), check: (n, answer) => data.check(n, answer) },
    getNote: 'a copy and a promise, without a search',
    getAbsent: () => ({ kind: 'promise', run: async () => undefined }),
    batch: (size) => ({ kind: 'promise', run: (n) => writer.write(data, n * size, size) }),
    batchNote: note,
    async scan(): Promise<Totals> {
      let [entries, bytes] = [0, 0];
      for await (const { key, value } of entriesOf(tables.fd)) {
        entries++;
        bytes += key.length + value.length;
      }
      return { entries, bytes };
    },
    async load(sorted) {
      const { count } = sorted.keys;
      for (let n = 0; n < count; n += LOAD_BATCH)
        await writer.write(sorted, n, Math.min(LOAD_BATCH, count - n));
    },
    loadNote: note,
    close: () => writer.close(),
  };
}
