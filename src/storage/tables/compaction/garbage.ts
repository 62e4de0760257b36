/**
 * Estimates from a table's property counts how much a rewrite would remove. Revisions are assumed to be
 * uniformly distributed over the table's revision range.
 *
 * Invariant: a table whose `cleanedRevision` has reached the compact revision has no estimated garbage,
 * except for tombstones that a rewrite is certain to remove or move down.
 */
import type { PlacedTable } from '../format/levels.ts';

/** Returns the fraction of revisions in (after, largest] that are at or below `revision`. */
function compactedFraction(after: number, largest: number, revision: number): number {
  if (revision <= after) return 0;
  return revision >= largest ? 1 : (revision - after) / (largest - after);
}

/** Estimates the number of versions superseded within the table at or below the compact revision. */
function supersededCount({ info, cleanedRevision }: PlacedTable, compactRevision: number): number {
  if (cleanedRevision >= info.largestRevision) return 0;
  const after = Math.max(cleanedRevision, info.smallestRevision - 1);
  return (info.recordCount - info.keyCount) * compactedFraction(after, info.largestRevision, compactRevision);
}

/**
 * Estimates the tombstones at or below the compact revision that a rewrite removes (at the bottom) or moves
 * down.
 */
function tombstoneCount(table: PlacedTable, compactRevision: number, isBottom: boolean): number {
  const { info, cleanedRevision } = table;
  if (compactRevision >= info.largestRevision) return info.tombstoneCount;
  const smallest = info.smallestRevision - 1;
  const after = isBottom ? Math.max(cleanedRevision, smallest) : smallest;
  return info.tombstoneCount * compactedFraction(after, info.largestRevision, compactRevision);
}

/** A cheap precheck. Returns false if the table certainly has no garbage. */
export function mayHoldGarbage({ info }: PlacedTable, compactRevision: number): boolean {
  return (
    info.smallestRevision <= compactRevision && (info.recordCount > info.keyCount || info.tombstoneCount > 0)
  );
}

/**
 * Estimates the removable fraction of a table's records. `isBottom` means that no deeper table overlaps it.
 */
export function garbageShare(table: PlacedTable, compactRevision: number, isBottom: boolean): number {
  if (compactRevision === 0) return 0;
  const count = supersededCount(table, compactRevision) + tombstoneCount(table, compactRevision, isBottom);
  return Math.min(1, count / table.info.recordCount);
}

/** Estimates the removable bytes. Each tombstone also frees a version of `hiddenBytes` in a deeper level. */
export function garbageBytes(
  table: PlacedTable,
  compactRevision: number,
  isBottom: boolean,
  hiddenBytes: number,
): number {
  const { info } = table;
  const recordBytes = info.fileBytes / info.recordCount;
  return (
    Math.min(
      info.fileBytes,
      garbageShare(table, compactRevision, isBottom) * info.recordCount * recordBytes,
    ) +
    hiddenBytes * tombstoneCount(table, compactRevision, isBottom)
  );
}
