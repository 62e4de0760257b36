/**
 * Chooses how much a tree wants to be flushed at a time
 * (docs/internals/decisions/0037_one_budget_for_memory.md).
 *
 * Small flushes save memory. But each leaves a value table, which stays open and is listed in every later
 * manifest, and each merge of level 0 rewrites level 1 for less new data. So flushes grow with the tree.
 */
import { bytesOfTables, type Levels, totalFileBytes, weightOfTables } from '../format/levels.ts';

/** A flush doubles once the value tables, or the other tables, hold this many of its size. */
const VALUE_FLUSHES = 256;
const TABLE_FLUSHES = 2;
/** Tables up to this share of the value tables add little to the writes, however often they are merged. */
const CHEAP_TABLES_SHARE = 1 / 8;

/** Flushes that a close or a checkpoint has cut short must not make the tree deep. */
const MIN_RUN_BYTES = 1024 * 1024;

/**
 * Returns the average size of level 0's runs if it is due. The levels are sized by these, because a small
 * budget of memory keeps flushes far below the size that the tree wants.
 */
export function dueRunBytes(levels: Levels, l0Trigger: number): number | undefined {
  const runs = levels.runCount();
  if (runs < l0Trigger) return undefined;
  return Math.max(MIN_RUN_BYTES, Math.ceil(weightOfTables(levels.level(0)) / runs));
}

/** Returns `currentBytes`, doubled as often as the tree's size asks for, and at most `maxBytes`. */
export function flushBytesFor(levels: Levels, currentBytes: number, maxBytes: number): number {
  const valueBytes = totalFileBytes(levels.valueTables());
  const tableBytes = bytesOfTables(levels.all()) - CHEAP_TABLES_SHARE * valueBytes;
  const outgrownBytes = Math.max(valueBytes / VALUE_FLUSHES, tableBytes / TABLE_FLUSHES);
  let bytes = currentBytes;
  while (bytes <= outgrownBytes) bytes *= 2;
  return Math.min(bytes, maxBytes);
}
