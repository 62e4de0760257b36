/** Predicates that determine how to scan a range for a `RangeSelection`. */
import type { RangeSelection } from '../model/command.ts';

/** Whether the range must be scanned in descending key order. */
export function scansReverse(selection: RangeSelection): boolean {
  return selection.sortTarget === 'key' && selection.sortOrder === 'descend';
}

/** Whether the whole range must be scanned, regardless of the limit. */
export function needsFullScan(selection: RangeSelection): boolean {
  const { sortTarget, sortOrder, limit, counted, countOnly } = selection;
  if (limit === 0 || counted || countOnly) return true;
  return (sortTarget !== 'key' && sortOrder !== 'none') || hasFilter(selection);
}

/** Whether the scan can skip values. */
export function needsNoValues({ sortTarget, keysOnly, countOnly }: RangeSelection): boolean {
  return countOnly || (keysOnly && sortTarget !== 'value');
}

export function hasFilter(selection: RangeSelection): boolean {
  const { minModRevision, maxModRevision, minCreateRevision, maxCreateRevision } = selection;
  return minModRevision !== 0 || maxModRevision !== 0 || minCreateRevision !== 0 || maxCreateRevision !== 0;
}
