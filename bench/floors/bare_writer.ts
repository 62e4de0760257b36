/**
 * The minimum-cost baseline for a write: a checksum and a `pwrite` for the log, and a copy into a memtable.
 * The thread pool writes and syncs each full memtable, then removes its log segment.
 */
import { closeSync, mkdirSync, openSync, writeSync } from 'node:fs';
import { type FileHandle, open, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { crc32 } from 'node:zlib';
import { KEY_BYTES } from '../engine/data.ts';
import { VALUE_BYTES } from '../load.ts';

export const ENTRY_BYTES = KEY_BYTES + VALUE_BYTES;
const MEMTABLE_BYTES = 60_000 * ENTRY_BYTES;

export class BareWriter {
  readonly tables: FileHandle;
  /** File descriptor of the current log segment. */
  log: number;
  readonly #directory: string;
  readonly #freeMemtables: Uint8Array[] = [];
  #memtable: Uint8Array = new Uint8Array(MEMTABLE_BYTES);
  #flushing: Promise<void> = Promise.resolve();
  #segment = 0;
  #usedBytes = 0;

  private constructor(directory: string, tables: FileHandle) {
    this.#directory = directory;
    this.tables = tables;
    this.log = openSync(this.#logPath(), 'w');
  }

  static async open(directory: string): Promise<BareWriter> {
    mkdirSync(directory, { recursive: true });
    return new BareWriter(directory, await open(join(directory, 'tables'), 'a+'));
  }

  /** Returns a promise if the caller should wait for an earlier flush before it writes more. */
  append(records: Uint8Array): Promise<void> | undefined {
    const earlierFlush = this.#usedBytes + records.length > MEMTABLE_BYTES ? this.#rotate() : undefined;
    crc32(records);
    writeSync(this.log, records, 0, records.length, this.#usedBytes);
    this.#memtable.set(records, this.#usedBytes);
    this.#usedBytes += records.length;
    return earlierFlush;
  }

  async close(): Promise<void> {
    await this.#rotate();
    await this.#flushing;
    closeSync(this.log);
    await this.tables.close();
  }

  #rotate(): Promise<void> {
    const earlierFlush = this.#flushing;
    const [memtable, sizeBytes, log, logPath] = [this.#memtable, this.#usedBytes, this.log, this.#logPath()];
    this.#flushing = earlierFlush.then(async () => {
      await this.tables.write(memtable, 0, sizeBytes);
      await this.tables.datasync();
      this.#freeMemtables.push(memtable);
      closeSync(log);
      await rm(logPath);
    });
    this.#memtable = this.#freeMemtables.pop() ?? new Uint8Array(MEMTABLE_BYTES);
    this.#segment++;
    this.#usedBytes = 0;
    this.log = openSync(this.#logPath(), 'w');
    return earlierFlush;
  }

  #logPath(): string {
    return join(this.#directory, `log-${this.#segment}`);
  }
}
