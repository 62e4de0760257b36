/**
 * Decides when ranges justify putting separated values in key order
 * (docs/internals/decisions/0033_large_values_lie_apart.md).
 *
 * A range pays for each value table that it reads beyond the first. Once ranges have paid what a step costs,
 * the step runs at the key of the latest such range, so the keys that are read most come first. A step either
 * cuts a table into pieces that each refer to a table's worth of values, or rewrites the values of one piece.
 *
 * Invariants:
 * - Without scattered ranges there is no step.
 * - The steps spend a credit, which suffices to gather the tree as it was opened, and new values, once. An
 *   overwrite earns half as much, because gathering beside it also causes garbage.
 * - The garbage that they leave in the old value tables takes at most a third of the free space.
 */
import { openFileLimit } from '../../../foundation/process/process_usage.ts';
import type { TableInfo } from '../format/format.ts';
import {
  DEEPEST_LEVEL,
  fileBytesOfValues,
  type Levels,
  overlaps,
  type PlacedTable,
  totalFileBytes,
  type ValueTable,
  valueGarbageBytes,
  weightOfTables,
} from '../format/levels.ts';
import { type Merge, planMerge } from './compaction_picker.ts';
import { ReadDebt } from './read_debt.ts';
import { type CollectionState, MAX_BLOCKS_BYTES } from './value_collection.ts';

/** A read from another file takes about as long as merging this many bytes. */
const READ_BYTES = 4096;
/** About as many value tables as a tree has (flush_size.ts). */
const MAX_GATHERED = 256;
/** Each takes a file descriptor during a step. Clients leave a tenth of them to all other uses. */
const DESCRIPTORS_SHARE = 1 / 16;
/** A value table stays where it is if it has this many times the values of all smaller ones together. */
const ORDERED_FACTOR = 2;
/** The credit is at most this many times the tree, which allows for rewriting the keys twice. */
const MAX_CREDIT_FACTOR = 1.25;
/** A flush earns this share of its values, and the same share of what the tree has grown. */
const FLUSH_SHARE = 0.6;

export class Gathering {
  /** The tables that a step has cut. They are not joined again, although they are small. */
  readonly pieces = new WeakSet<TableInfo>();
  readonly #debt: ReadDebt;
  #key: Uint8Array = new Uint8Array(0);
  #creditBytes: number;
  #peakBytes: number;

  constructor(levels: Levels, minDebtBytes: number, onDue: () => void) {
    this.#debt = new ReadDebt(minDebtBytes, onDue);
    this.#debt.extraRuns = 1;
    this.#creditBytes = maxCreditBytes(levels);
    this.#peakBytes = weightOfTables(levels.all());
  }

  get mayPay(): boolean {
    return this.#debt.mayPay;
  }

  /** Takes note of a range at `key` that has read this many value tables beyond its first. */
  read(key: Uint8Array, extraTables: number): void {
    this.#key = key.slice();
    this.#debt.read(extraTables * READ_BYTES);
  }

  flushed(valueBytes: number, levels: Levels): void {
    const grownBytes = Math.max(0, weightOfTables(levels.all()) - this.#peakBytes);
    this.#peakBytes += grownBytes;
    const earnedBytes = FLUSH_SHARE * (valueBytes + grownBytes);
    this.#creditBytes = Math.min(this.#creditBytes + earnedBytes, maxCreditBytes(levels));
  }

  /** Returns the next step if ranges have paid for it. */
  next(state: CollectionState, freeBytes: number): Merge | undefined {
    const step = this.#creditBytes > 0 ? stepAt(this.#key, state, this.pieces) : undefined;
    if (step === undefined || 2 * (valueGarbageBytes(state.levels) + step.bytes) > freeBytes) {
      this.#debt.forgive();
      return undefined;
    }
    if (!this.#debt.pay(step.bytes)) return undefined;
    this.#creditBytes -= step.bytes;
    return step.merge;
  }
}

const maxCreditBytes = (levels: Levels): number => MAX_CREDIT_FACTOR * totalFileBytes(levels.files());

function stepAt(
  key: Uint8Array,
  state: CollectionState,
  pieces: WeakSet<TableInfo>,
): { merge: Merge; bytes: number } | undefined {
  const { levels, options, damaged } = state;
  const span = { smallestKey: key, largestKey: key };
  let best: { table: PlacedTable; level: number } | undefined;
  for (let level = 1; level <= DEEPEST_LEVEL; level++)
    for (const table of levels.overlapping(level, span))
      if ((table.info.referencedBytes ?? 0) > (best?.table.info.referencedBytes ?? 0))
        best = { table, level };
  if (best === undefined || damaged.has(best.table.info.fileNumber)) return undefined;
  const { fileBytes, references, referencedBytes } = best.table.info;
  const shares = [...references!]
    .map(([fileNumber, bytes]) => ({ table: levels.values.get(fileNumber)!, bytes }))
    .filter(({ table: { info } }) => !damaged.has(info.fileNumber));
  const scattered = scatteredAmong(shares);
  // Value tables that follow each other in key order are not scattered.
  if (scattered.filter(({ table }) => overlaps(table.info, span)).length < 2) return undefined;
  const merge = planMerge(levels, [[best.table]], best.level, 'gather', options);
  const movedBytes = scattered.reduce(
    (sum, { table, bytes }) => sum + fileBytesOfValues(table.info, bytes),
    0,
  );
  if (movedBytes <= 2 * options.tableSizeBytes || pieces.has(best.table.info))
    return {
      merge: { ...merge, collects: scattered.map(({ table }) => table) },
      bytes: fileBytes + movedBytes,
    };
  const tableSizeBytes = Math.ceil((fileBytes * options.tableSizeBytes) / referencedBytes!);
  return { merge: { ...merge, reason: 'pieces', tableSizeBytes }, bytes: fileBytes };
}

/** The bytes of a value table that one table refers to. */
interface Share {
  readonly table: ValueTable;
  readonly bytes: number;
}

/** Returns the smallest shares that one merge can take, without those that hold most of the values. */
function scatteredAmong(shares: readonly Share[]): Share[] {
  const maxCount = Math.min(MAX_GATHERED, DESCRIPTORS_SHARE * (openFileLimit() ?? Number.POSITIVE_INFINITY));
  const taken: Share[] = [];
  let [bytes, blocksBytes] = [0, 0];
  for (const share of shares.toSorted((a, b) => a.bytes - b.bytes).slice(0, maxCount)) {
    blocksBytes += share.table.info.valueBytes! / share.table.info.blockCount;
    if (blocksBytes > MAX_BLOCKS_BYTES) break;
    taken.push(share);
    bytes += share.bytes;
  }
  while (taken.length > 0 && taken.at(-1)!.bytes > ORDERED_FACTOR * (bytes - taken.at(-1)!.bytes))
    bytes -= taken.pop()!.bytes;
  return taken;
}
