/**
 * Builds a tree without damage beside a damaged one. Files that need no change are hard links.
 *
 * - A damaged value table is written again under its number. Fillers take the place of lost blocks, so that
 *   the handles of the other values stay valid, and only tables with lost values need a copy. Its values may
 *   move within the file, so long handles into it become short.
 * - A record whose value is lost gets `FLAG_LOST`, and keeps its handle as its value.
 * - The lost blocks of a table of keys become `KeyGap`s, unless its value tables have all their records.
 *
 * Invariant: the source is only read. Unless `isWhole`, no node may open the result before the lost records
 * and the versions below the gaps are hidden (node/offline/salvage/settle_losses.ts).
 */
import { u32At } from '../../../foundation/encoding/byte_views.ts';
import { earlierKey, keyAfter, type StoredRecord } from '../../../foundation/record.ts';
import { type Disk, makeDurableDirectory } from '../../disk/disk.ts';
import { createWasmMemory, instantiateWasm } from '../../wasm_module.ts';
import { ADDED, MAX_PAYLOAD_BYTES, TRAILER_BYTES } from '../format/block_layout.ts';
import { FILTER_BLOCK_BYTES, type TableInfo, type TableOptions, tablePath } from '../format/format.ts';
import {
  FLAG_SEPARATED,
  HANDLE_BYTES,
  HANDLE_HEAD_BYTES,
  handleBlock,
  handleFile,
  isSeparated,
  MAX_VALUE_BLOCK_BYTES,
} from '../format/handle.ts';
import { Levels, type PlacedTable } from '../format/levels.ts';
import { type Manifest, replaceManifest } from '../format/manifest.ts';
import { linkOrCopy } from '../linked_tree.ts';
import { TABLES_DIRECTORY } from '../table_store.ts';
import { BlockChecker } from '../verify_table.ts';
import { BlockBuilder } from '../writer/block_builder.ts';
import { TableWriter } from '../writer/table_writer.ts';
import { DamagedTable, firstNotEarlier, type Hole } from './damaged_table.ts';
import { type RecoveredHandles, recoverHandles } from './recovered_handles.ts';

export const FLAG_LOST = 0x10;

const BUILDER_AT = 8192;
const MAX_MEMORY_BYTES = 512 * 1024 * 1024;
const KEY_FILTER_BITS = 10;
const VALUE_FILTER_BITS = 1;
/** Above every real revision, so that a merge never takes a filler for a value. */
const FILLER_REVISION = 1.5 * 2 ** 52;
const BLANK = {
  value: new Uint8Array(0),
  modRevision: 1,
  createRevision: 1,
  version: 1,
  subRevision: 0,
  flags: 0,
  lease: 0n,
  expiresAtMs: 0,
};

/** The keys from `start` to before `end` may have lost their newest versions up to `largestRevision`. */
interface KeyGap {
  readonly start: Uint8Array;
  readonly end: Uint8Array;
  readonly largestRevision: number;
  /** False if the table certainly had no version of the key. */
  readonly mayHold: (key: Uint8Array) => boolean;
}

export interface MendedTree {
  /** True if every record and every value that a record refers to was kept. */
  readonly isWhole: boolean;
  /** For each table that has any, in key order. */
  readonly gaps: readonly (readonly KeyGap[])[];
}

interface MendOptions {
  readonly disk: Disk;
  /** The directories of the two trees. */
  readonly from: string;
  readonly to: string;
  readonly manifest: Manifest;
  /** The paths of the damaged files. */
  readonly damaged: ReadonlySet<string>;
  readonly tables: Omit<TableOptions, 'bitsPerKey'>;
}

/** A place in record order. A string takes less memory than an array, and sorts alike. */
type Position = readonly [key: string, modRevision: number];

interface KeptBlock {
  readonly first: Position;
  readonly last: Position;
  readonly number: number;
}

const positionOf = ({ key, modRevision }: StoredRecord): Position => [
  Buffer.from(key).toString('latin1'),
  modRevision,
];
const isBefore = (a: Position, b: Position): boolean => (a[0] === b[0] ? a[1] > b[1] : a[0] < b[0]);

/** REQUIRES: `to` does not exist. @throws DiskError; KvError STORAGE_FAILED, UNAVAILABLE */
export function mendTree(options: MendOptions): Promise<MendedTree> {
  return new Mender(options).run();
}

function newBuilder(blockSizeBytes: number): BlockBuilder {
  const memory = createWasmMemory(BlockBuilder.sizeBytes({ blockSizeBytes }), MAX_MEMORY_BYTES);
  return new BlockBuilder(memory, instantiateWasm(memory, 'release'), BUILDER_AT, { blockSizeBytes });
}

class Mender {
  readonly #options: MendOptions;
  readonly #directory: string;
  readonly #checker = new BlockChecker(
    { windowBytes: MAX_PAYLOAD_BYTES + TRAILER_BYTES, payloadBytes: MAX_PAYLOAD_BYTES },
    undefined,
    'release',
  );
  readonly #keyBuilder: BlockBuilder;
  /** It never ends a block before the original did, so every value keeps its offset. */
  readonly #valueBuilder = newBuilder(MAX_VALUE_BLOCK_BYTES).separateValues(1);
  /** What is left of the value tables that were written again, by file number. */
  readonly #keptBlocks = new Map<number, KeptBlock[]>();
  readonly #gaps: KeyGap[][] = [];
  #hasLostValues = false;

  constructor(options: MendOptions) {
    this.#options = options;
    this.#directory = `${options.to}/${TABLES_DIRECTORY}`;
    this.#keyBuilder = newBuilder(options.tables.blockSizeBytes);
  }

  async run(): Promise<MendedTree> {
    const { disk, to, manifest } = this.#options;
    await makeDurableDirectory(disk, this.#directory);
    const values: TableInfo[] = [];
    for (const old of manifest.levels.valueTables()) {
      const info = await (this.#isDamaged(old) ? this.#mendValues(old) : this.#link(old));
      if (info !== undefined) values.push(info);
    }
    const placed = manifest.levels.levels.map((): PlacedTable[] => []);
    for (const [level, tables] of manifest.levels.levels.entries())
      for (const table of tables) {
        const info = await this.#mendKeys(table.info);
        if (info !== undefined) placed[level]!.push({ ...table, info });
      }
    await disk.syncDirectory(this.#directory);
    const levels = Levels.of(placed, manifest.levels.flushSequence, values);
    await replaceManifest(disk, to, { ...manifest, sequence: manifest.sequence + 1, levels });
    return { isWhole: !this.#hasLostValues && this.#gaps.length === 0, gaps: this.#gaps };
  }

  #pathOf({ fileNumber }: TableInfo): string {
    return tablePath(`${this.#options.from}/${TABLES_DIRECTORY}`, fileNumber);
  }

  #isDamaged(info: TableInfo): boolean {
    return this.#options.damaged.has(this.#pathOf(info));
  }

  #read(info: TableInfo): Promise<DamagedTable> {
    return DamagedTable.read(this.#options.disk, this.#pathOf(info), info, this.#checker);
  }

  async #link(info: TableInfo): Promise<TableInfo> {
    await linkOrCopy(this.#options.disk, this.#pathOf(info), tablePath(this.#directory, info.fileNumber));
    return info;
  }

  async #mendValues(old: TableInfo): Promise<TableInfo | undefined> {
    const table = await this.#read(old);
    const kept: KeptBlock[] = [];
    let valueBytes = 0;
    function* blocks(): Iterable<StoredRecord[]> {
      let holes = 0;
      let number = 0;
      for (const block of table.blocks()) {
        if (Array.isArray(block)) {
          const first = block[0]!;
          // No filler fits between two versions of one key.
          if (kept.at(-1)?.last[0] === positionOf(first)[0]) holes = 0;
          const revision = Math.max(FILLER_REVISION, first.modRevision);
          for (; holes > 0; holes--, number++)
            yield [{ ...BLANK, key: first.key, modRevision: revision + holes }];
          kept.push({ first: positionOf(first), last: positionOf(block.at(-1)!), number: number++ });
          for (const { value } of block) valueBytes += value.length;
          yield block;
        } else holes++;
      }
    }
    const info = await this.#write(old, this.#valueBuilder, VALUE_FILTER_BITS, blocks());
    this.#keptBlocks.set(old.fileNumber, kept);
    return info && { ...info, valueBytes };
  }

  async #mendKeys(old: TableInfo): Promise<TableInfo | undefined> {
    const isDamaged = this.#isDamaged(old);
    const mayChange = [...(old.references?.keys() ?? [])].some((file) => this.#keptBlocks.has(file));
    if (!isDamaged && !mayChange) return this.#link(old);
    const table = await this.#read(old);
    if (!isDamaged && !this.#changes(table)) return this.#link(old);
    const recovered = await recoverHandles(table, old, (fileNumber) => {
      const { info } = this.#options.manifest.levels.values.get(fileNumber)!;
      return this.#isDamaged(info) ? undefined : this.#read(info);
    });
    return this.#write(old, this.#keyBuilder, KEY_FILTER_BITS, this.#keyBlocks(table, old, recovered));
  }

  #changes(table: DamagedTable): boolean {
    for (const block of table.blocks())
      if (!Array.isArray(block) || block.some((record) => this.#mended(record) !== record)) return true;
    return false;
  }

  *#keyBlocks(table: DamagedTable, info: TableInfo, recovered: RecoveredHandles): Iterable<StoredRecord[]> {
    const mayHold = filterTest(table.filter, this.#keyBuilder);
    const gaps: KeyGap[] = [];
    let start = info.smallestKey;
    let hole: Hole | undefined;
    function* endHole(nextKey: Uint8Array): Iterable<StoredRecord[]> {
      if (hole === undefined) return;
      const end = keyAfter(earlierKey(hole.largestKey, nextKey));
      const records = recovered.records[gaps.length]!;
      if (records.length > 0) yield records;
      gaps.push({ start, end, largestRevision: hole.largestRevision, mayHold });
      hole = undefined;
    }
    for (const block of table.blocks()) {
      if (Array.isArray(block)) {
        yield* endHole(block[0]!.key);
        // A hole after this block can hold only older versions of its last key.
        start = keyAfter(block.at(-1)!.key);
        yield block.map((record) => this.#mended(record));
      } else
        hole = { ...block, largestRevision: Math.max(block.largestRevision, hole?.largestRevision ?? 0) };
    }
    yield* endHole(info.largestKey);
    if (gaps.length > 0 && !recovered.isComplete) this.#gaps.push(gaps);
  }

  /** Returns the record itself if it needs no change. */
  #mended(record: StoredRecord): StoredRecord {
    const kept = isSeparated(record) ? this.#keptBlocks.get(handleFile(record.value)) : undefined;
    if (kept === undefined) return record;
    const position = positionOf(record);
    const block = firstNotEarlier(kept, ({ last }) => isBefore(last, position));
    if (block === undefined || isBefore(position, block.first)) {
      this.#hasLostValues = true;
      return { ...record, flags: (record.flags & ~FLAG_SEPARATED) | FLAG_LOST };
    }
    if (block.number === handleBlock(record.value) && record.value.length === HANDLE_BYTES) return record;
    // A hole before it may have fewer fillers than it had blocks.
    const value = Buffer.from(record.value.subarray(0, HANDLE_BYTES));
    value.writeUInt32LE(block.number, HANDLE_HEAD_BYTES);
    return { ...record, value };
  }

  /** Returns undefined if there is no block. */
  async #write(
    { fileNumber }: TableInfo,
    builder: BlockBuilder,
    bitsPerKey: number,
    blocks: Iterable<StoredRecord[]>,
  ): Promise<TableInfo | undefined> {
    const { disk, tables } = this.#options;
    let writer: TableWriter | undefined;
    builder.beginTable();
    try {
      for (const block of blocks) {
        writer ??= await TableWriter.create(disk, this.#directory, fileNumber, { ...tables, bitsPerKey });
        for (const record of block)
          while (builder.addRecord(record) !== ADDED) await writer.writeBlocks(builder);
        builder.finishBlock();
      }
      await writer?.writeBlocks(builder);
      return await writer?.finish();
    } finally {
      await writer?.abandon();
    }
  }
}

/** The test lets an idle builder compute the bits that a key sets, and looks for them in `filter`. */
function filterTest(filter: Uint8Array | undefined, builder: BlockBuilder): KeyGap['mayHold'] {
  if (filter === undefined) return () => true;
  const blocks = BigInt(filter.length / FILTER_BLOCK_BYTES);
  return (key) => {
    builder.beginTable();
    builder.addRecord({ ...BLANK, key });
    builder.finishBlock();
    const hash = new Uint8Array(builder.hashes);
    builder.markDrained();
    const start = Number((BigInt(u32At(hash, 4)) * blocks) >> 32n) * FILTER_BLOCK_BYTES;
    return builder.buildFilter([hash], 1).every((bits, at) => (filter[start + at]! & bits) === bits);
  };
}
