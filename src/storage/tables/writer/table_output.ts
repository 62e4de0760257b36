/**
 * Writes a job's sequence of output tables. Creates them on demand, splits them near `tableSizeBytes` and
 * deletes them all if the job fails.
 *
 * Invariants: tables are split only between different keys, and no table is empty.
 */

import type { MaybePromise } from '../../../foundation/record.ts';
import type { Disk } from '../../disk/disk.ts';
import { type TableInfo, type TableOptions, tablePath } from '../format/format.ts';
import type { BlockBuilder } from './block_builder.ts';
import { TableWriter } from './table_writer.ts';

/** Hook to throttle a job, abort it by throwing, or yield to the event loop. */
export interface Pace {
  /** Called about every 256 KiB of output. */
  step(bytes: number): MaybePromise<void>;
}

export interface TableOutputOptions {
  readonly disk: Disk;
  readonly directory: string;
  readonly options: TableOptions;
  readonly nextFileNumber: () => number;
  readonly pace?: Pace;
  /** Use synchronous writes. Only for threads whose event loop may block. Default false. */
  readonly sync?: boolean;
}

export class TableOutput {
  readonly #job: TableOutputOptions;
  readonly #builder: BlockBuilder;
  readonly #tables: TableInfo[] = [];
  #writer: TableWriter | undefined;

  constructor(job: TableOutputOptions, builder: BlockBuilder) {
    this.#job = job;
    this.#builder = builder;
  }

  /** Bytes left until the current table reaches its target size. At 0 or less, it should be cut. */
  get remainingBytes(): number {
    return this.#job.options.tableSizeBytes - (this.#writer?.fileBytes ?? 0) - this.#builder.pendingBytes;
  }

  /**
   * Writes the builder's blocks and drains it.
   * @throws DiskError, KvError, or any error from `pace`. The caller must then call `discard`.
   */
  async write(): Promise<void> {
    const builder = this.#builder;
    builder.finishBlock();
    if (builder.blockCount === 0) return;
    const { disk, directory, options, nextFileNumber, pace, sync } = this.#job;
    this.#writer ??= await TableWriter.create(disk, directory, nextFileNumber(), options, sync);
    const before = this.#writer.fileBytes;
    const written = this.#writer.writeBlocks(builder);
    if (written !== undefined) await written;
    const delay = pace?.step(this.#writer.fileBytes - before);
    if (delay !== undefined) await delay;
  }

  /**
   * Writes the remaining blocks and finishes the table. The next record starts a new one.
   * @throws The same errors as `write`.
   */
  async cut(): Promise<void> {
    await this.write();
    if (this.#writer !== undefined) this.#tables.push(await this.#writer.finish());
    this.#writer = undefined;
    this.#builder.beginTable();
  }

  /**
   * Finishes the last table and returns all tables. The caller syncs the directory.
   * @throws The same errors as `write`.
   */
  async finish(): Promise<TableInfo[]> {
    await this.cut();
    return this.#tables;
  }

  /**
   * Deletes all outputs, finished or not. Ignores failures: no manifest references the files, so the next
   * startup deletes them.
   */
  async discard(): Promise<void> {
    await this.#writer?.abandon();
    const { disk, directory } = this.#job;
    await Promise.allSettled(
      this.#tables.splice(0).map(({ fileNumber }) => disk.remove(tablePath(directory, fileNumber))),
    );
  }
}
