/**
 * Writes a frozen memtable to tables directly from its memory (assembly/flush.ts). Values do not pass through
 * the JavaScript heap.
 *
 *     0                         top                                            memory end
 *     | memtable (unchanged)    | SLACK | cursor | block builders (and growth) |
 *
 * Invariants:
 * - The flush modifies neither `top` nor the memory below it, because other threads still read the memtable.
 * - The flush uses its own WebAssembly instance and keeps its working state above `top`.
 *
 * If the memory cannot grow any further, the flush falls back to copying records through the heap.
 */
import { KvError } from '../../../foundation/errors.ts';
import type { StoredRecord } from '../../../foundation/record.ts';
import {
  HEAD_NODE,
  HEADER,
  hasTrailer,
  NODE_KEY,
  NODE_KEY_LENGTH,
  NODE_NEXT,
  NODE_VERSIONS,
  TRAILER_EXPIRES,
  trailerAddress,
  VERSION_COUNT,
  VERSION_CREATE_REVISION,
  VERSION_FLAGS,
  VERSION_MOD_REVISION,
  VERSION_OLDER,
  VERSION_SUB_REVISION,
  VERSION_VALUE_WORD,
  valueAddress,
  valueLength,
} from '../../memtable/memtable_memory.ts';
import { instantiateWasm, type WasmBuild, type WasmMemory } from '../../wasm_module.ts';
import { DESCRIPTOR_BYTES, FLUSHED, PAUSED, SLACK_BYTES } from '../format/block_layout.ts';
import type { TableInfo } from '../format/format.ts';
import { BlockBuilder } from '../writer/block_builder.ts';
import { buildTables } from '../writer/record_table_builder.ts';
import { TableOutput, type TableOutputOptions } from '../writer/table_output.ts';
import { checkTableOptions } from '../writer/table_writer.ts';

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
      const status = wasm.flushStep(cursor, builder.address, compactRevision, output.budget(STEP_BYTES));
      if (status === FLUSHED) break;
      await (status === PAUSED ? output.writeIfDue() : output.makeRoom(status));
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

/** Target size of the keys and values in one page. */
const PAGE_BYTES = 256 * 1024;

/** Returns the address of the first byte past the memtable. */
function memtableTop(memory: WasmMemory): number {
  // grow(0) refreshes this thread's buffer after another thread has grown the memory.
  memory.grow(0);
  return new Uint32Array(memory.buffer, HEADER, 1)[0]!;
}

/**
 * Reads a frozen memtable's records using only views. Used when its memory has no space left for flush state
 * (docs/internals/formats/memtable.md).
 *
 * Invariants:
 * - The memory is never written.
 * - Records are returned in record order.
 * - Among a key's versions at or below the compact revision, only the newest is returned.
 *
 * Pages of records whose keys and values are views.
 */
async function* frozenRecords(
  memory: WasmMemory,
  compactRevision: number,
): AsyncGenerator<StoredRecord[], void, void> {
  const view = new DataView(memory.buffer);
  let page: StoredRecord[] = [];
  let bytes = 0;
  for (let node = nextNode(view, HEAD_NODE); node !== 0; node = nextNode(view, node)) {
    const key = new Uint8Array(view.buffer, node + NODE_KEY, view.getUint32(node + NODE_KEY_LENGTH, true));
    for (let version = view.getUint32(node + NODE_VERSIONS, true); version !== 0;) {
      const record = recordAt(view, key, version);
      page.push(record);
      bytes += key.length + record.value.length;
      if (bytes >= PAGE_BYTES) {
        yield page;
        page = [];
        bytes = 0;
      }
      version = record.modRevision <= compactRevision ? 0 : view.getUint32(version + VERSION_OLDER, true);
    }
  }
  if (page.length > 0) yield page;
}

function nextNode(view: DataView, node: number): number {
  return view.getUint32(node + NODE_NEXT, true);
}

function recordAt(view: DataView, key: Uint8Array, version: number): StoredRecord {
  const word = view.getUint32(version + VERSION_VALUE_WORD, true);
  const term = hasTrailer(word) ? trailerAddress(version, word) : 0;
  return {
    key,
    value: new Uint8Array(view.buffer, valueAddress(version, word), valueLength(word)),
    modRevision: view.getFloat64(version + VERSION_MOD_REVISION, true),
    createRevision: view.getFloat64(version + VERSION_CREATE_REVISION, true),
    version: view.getFloat64(version + VERSION_COUNT, true),
    lease: term === 0 ? 0n : view.getBigInt64(term, true),
    expiresAtMs: term === 0 ? 0 : view.getFloat64(term + TRAILER_EXPIRES, true),
    subRevision: view.getUint32(version + VERSION_SUB_REVISION, true),
    flags: view.getUint32(version + VERSION_FLAGS, true),
  };
}
