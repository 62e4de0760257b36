/**
 * Writes a frozen memtable to tables directly from its memory (assembly/flush.ts). Values do not pass through
 * the JavaScript heap.
 *
 *     0                         top                                            memory end
 *     | memtable (unchanged)    | SLACK | cursor | block builder (and growth)  |
 *
 * Invariants:
 * - The flush modifies neither `top` nor the memory below it, because other threads still read the memtable.
 * - The flush uses its own WebAssembly instance and keeps its working state above `top`.
 *
 * If the memory cannot grow any further, the flush falls back to copying records through the heap.
 */
import { KvError } from '../../../foundation/errors.ts';
import { instantiateWasm, type WasmBuild, type WasmMemory } from '../../wasm_module.ts';
import { CUT, DESCRIPTOR_BYTES, FLUSHED, FULL, SLACK_BYTES, TOO_LARGE } from '../format/block_layout.ts';
import type { TableInfo } from '../format/format.ts';
import { BlockBuilder } from '../writer/block_builder.ts';
import { buildTables } from '../writer/record_table_builder.ts';
import { TableOutput, type TableOutputOptions } from '../writer/table_output.ts';
import { checkTableOptions } from '../writer/table_writer.ts';
import { frozenRecords, memtableTop } from './frozen_records.ts';

export interface FlushOptions extends TableOutputOptions {
  /** The memtable's memory. The memtable must not be modified until the flush ends. */
  readonly memory: WasmMemory;
  /**
   * Only a key's newest version at or below this revision is written, plus all later ones. 0 keeps every
   * version.
   */
  readonly compactRevision: number;
  readonly build?: WasmBuild;
}

/** Key and value bytes packed per `flushStep` call. */
const STEP_BYTES = 256 * 1024;
const CURSOR_DESCRIPTOR = 16;
const CURSOR_BYTES = CURSOR_DESCRIPTOR + DESCRIPTOR_BYTES;

/**
 * Writes a memtable to tables, split between keys near `tableSizeBytes`. Returns no tables for an empty
 * memtable. The caller syncs the directory. On failure, outputs are deleted on a best-effort basis.
 * @throws KvError CONFIG_INVALID or UNAVAILABLE (out of memory), DiskError, or any error from `pace`.
 */
export async function runFlush(job: FlushOptions): Promise<TableInfo[]> {
  checkTableOptions(job.options);
  const numbers = new ReusedNumbers(job.nextFileNumber);
  const retryableJob = { ...job, nextFileNumber: () => numbers.next() };
  try {
    return await packMemtable(retryableJob);
  } catch (error) {
    if (!(error instanceof KvError) || error.code !== 'UNAVAILABLE') throw error;
    numbers.rewind();
    return buildTables({ ...retryableJob, records: frozenRecords(job.memory, job.compactRevision) });
  }
}

async function packMemtable(job: FlushOptions): Promise<TableInfo[]> {
  const { memory, compactRevision } = job;
  const { blockSizeBytes } = job.options;
  const wasm = instantiateWasm(memory, job.build ?? 'release');
  const cursor = memtableTop(memory) + SLACK_BYTES;
  const builder = new BlockBuilder(memory, wasm, cursor + CURSOR_BYTES, { blockSizeBytes });
  const output = new TableOutput(job, builder);
  wasm.flushStart(cursor);
  try {
    for (;;) {
      const remainingBytes = output.remainingBytes;
      if (remainingBytes <= 0) builder.requestCut();
      const budget = remainingBytes > 0 && remainingBytes < STEP_BYTES ? remainingBytes : STEP_BYTES;
      const status = wasm.flushStep(cursor, builder.address, compactRevision, budget);
      if (status === FLUSHED) break;
      if (status === CUT) await output.cut();
      else if (status === TOO_LARGE) builder.growToFit(cursor + CURSOR_DESCRIPTOR);
      // Limit the write size: an enlarged builder can hold too much for one write.
      else if (status === FULL || builder.pendingBytes >= STEP_BYTES) await output.write();
    }
    return await output.finish();
  } catch (error) {
    await output.discard();
    throw error;
  }
}

/** Remembers allocated file numbers so that a retry can reuse them. */
class ReusedNumbers {
  readonly #source: () => number;
  readonly #allocated: number[] = [];
  #used = 0;

  constructor(source: () => number) {
    this.#source = source;
  }

  next(): number {
    if (this.#used === this.#allocated.length) this.#allocated.push(this.#source());
    return this.#allocated[this.#used++]!;
  }

  rewind(): void {
    this.#used = 0;
  }
}
