/**
 * The minimum-cost baseline for a write: a checksum and a `pwrite` for the log, and a copy into a memtable.
 * Another thread flushes each full memtable (bare_flusher.ts). Memtables and log files are then reused.
 */
import { once } from 'node:events';
import { closeSync, mkdirSync, openSync, writeSync } from 'node:fs';
import { join } from 'node:path';
import { Worker } from 'node:worker_threads';
import { crc32 } from 'node:zlib';
import { z } from 'zod';
import { KEY_BYTES } from '../../cases/engine/data.ts';
import { VALUE_BYTES } from '../../harness/load.ts';

export const ENTRY_BYTES = KEY_BYTES + VALUE_BYTES;
const MEMTABLE_BYTES = 60_000 * ENTRY_BYTES;
const FLUSHER = new URL('./bare_flusher.js', import.meta.url);
/** Small unsynced appends extend a new log file in steps, as Kvorum's do, because that is cheaper. */
const PADDING = new Uint8Array(128 * 1024);

interface Buffers {
  readonly memtable: Uint8Array<ArrayBuffer>;
  /** File descriptor of the memtable's log. */
  readonly log: number;
  logBytes: number;
}

export class BareWriter {
  /** File descriptor of the flushed records. */
  readonly tables: number;
  readonly #directory: string;
  readonly #pads: boolean;
  readonly #flusher: Worker;
  readonly #free: Buffers[] = [];
  #logCount = 0;
  #active: Buffers;
  #flushing: Promise<void> = Promise.resolve();
  #usedBytes = 0;

  private constructor(directory: string, pads: boolean) {
    mkdirSync(directory, { recursive: true });
    this.#directory = directory;
    this.#pads = pads;
    this.tables = openSync(join(directory, 'tables'), 'a+');
    this.#flusher = new Worker(FLUSHER, { workerData: this.tables });
    this.#active = this.#createBuffers();
  }

  /** @param isSynced Whether the caller syncs the log after its appends. */
  static async open(directory: string, isSynced = false): Promise<BareWriter> {
    const writer = new BareWriter(directory, !isSynced);
    await once(writer.#flusher, 'message');
    return writer;
  }

  get log(): number {
    return this.#active.log;
  }

  /** Returns a promise if the caller should wait for an earlier flush before it writes more. */
  append(records: Uint8Array): Promise<void> | undefined {
    const earlierFlush = this.#usedBytes + records.length > MEMTABLE_BYTES ? this.#rotate() : undefined;
    const active = this.#active;
    const end = this.#usedBytes + records.length;
    if (this.#pads && end > active.logBytes && 2 * records.length <= PADDING.length)
      active.logBytes += writeSync(active.log, PADDING, 0, PADDING.length, active.logBytes);
    crc32(records);
    writeSync(active.log, records, 0, records.length, this.#usedBytes);
    active.memtable.set(records, this.#usedBytes);
    active.logBytes = Math.max(active.logBytes, end);
    this.#usedBytes = end;
    return earlierFlush;
  }

  async close(): Promise<void> {
    await this.#rotate();
    await this.#flushing;
    await this.#flusher.terminate();
    for (const { log } of [this.#active, ...this.#free]) closeSync(log);
    closeSync(this.tables);
  }

  #rotate(): Promise<void> {
    const earlierFlush = this.#flushing;
    const full = this.#active;
    const records = full.memtable.subarray(0, this.#usedBytes);
    this.#flushing = earlierFlush.then(async () => {
      this.#flusher.postMessage(records, [records.buffer]);
      const [returned] = await once(this.#flusher, 'message');
      this.#free.push({ ...full, memtable: new Uint8Array(z.instanceof(ArrayBuffer).parse(returned)) });
    });
    this.#active = this.#free.pop() ?? this.#createBuffers();
    this.#usedBytes = 0;
    return earlierFlush;
  }

  #createBuffers(): Buffers {
    const log = openSync(join(this.#directory, `log-${this.#logCount++}`), 'w');
    return { memtable: new Uint8Array(MEMTABLE_BYTES), log, logBytes: 0 };
  }
}
