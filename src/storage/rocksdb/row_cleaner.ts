/**
 * Removes compacted versions in one time-sliced pass over all rows.
 *
 * Invariants:
 * - A version is removed only if it is superseded at or below the compact revision, or is a tombstone at or
 *   below it.
 * - A tombstone is removed in the same batch as its older versions or a later one. RocksDB keeps a prefix of
 *   its batches after a crash, so deleted keys never reappear.
 */
import type { TimeSlice } from '../../foundation/pacing/turns.ts';
import { type LevelDatabase, rocksDbError } from './level_binding.ts';
import { everyRow, NEXT, STOP } from './row_reader.ts';

const ROWS_PER_BATCH = 512;
const ROWS_PER_SLICE = 256;

interface CleanResult {
  readonly removedRows: number;
  /** Number of rows above the compact revision, which a later pass may remove. */
  readonly rowsAbove: number;
}

/**
 * @returns Undefined if `shouldContinue` cancelled the pass.
 * @throws KvError STORAGE_FAILED, CORRUPT
 */
export async function removeSuperseded(
  database: LevelDatabase,
  lastFlush: number,
  revision: number,
  slice: TimeSlice,
  shouldContinue: () => boolean,
): Promise<CleanResult | undefined> {
  const pass = everyRow(database, lastFlush, false);
  let toDelete: Buffer[] = [];
  let removedRows = 0;
  let rowsAbove = 0;
  let rowsSeen = 0;
  let superseded = false;
  let tombstone: Buffer | undefined;
  const endKey = () => {
    superseded = false;
    if (tombstone !== undefined) toDelete.push(tombstone);
    tombstone = undefined;
  };
  const remove = async () => {
    if (toDelete.length > 0) await removeRows(database, toDelete);
    removedRows += toDelete.length;
    toDelete = [];
  };
  try {
    for (;;) {
      const ended = await pass.each(() => {
        const { row } = pass;
        const sameKey = pass.sameKey;
        if (!sameKey) endKey();
        if (superseded || (sameKey && pass.sameVersion)) toDelete.push(row.bytes);
        else if (row.modRevision > revision) rowsAbove++;
        else {
          superseded = true;
          if (row.isTombstone) tombstone = row.bytes;
        }
        return toDelete.length >= ROWS_PER_BATCH || ++rowsSeen % ROWS_PER_SLICE === 0 ? STOP : NEXT;
      });
      if (!shouldContinue()) return undefined;
      if (ended) endKey();
      await remove();
      if (ended) return { removedRows, rowsAbove };
      if (slice.isExpired()) await slice.yieldToIo();
    }
  } finally {
    await pass.end();
  }
}

/** Deletes rows in one batch. @throws KvError STORAGE_FAILED */
export async function removeRows(database: LevelDatabase, keys: readonly Buffer[]): Promise<void> {
  const batch = database.batch();
  for (const key of keys) batch.del(key);
  try {
    await batch.write({ sync: false });
  } catch (error) {
    throw rocksDbError(error, 'cannot remove rows');
  }
}
