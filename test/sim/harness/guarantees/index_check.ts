/**
 * Checks snapshots of a collection: its indexes hold exactly the entries that its records imply, and no two
 * records share a value of a unique index.
 */
import { type Violation, Violations } from '../events/observations.ts';

export interface IndexEntry {
  readonly value: string;
  readonly id: string;
}

/** One index, or a part of it, and the records of the same snapshot. */
export interface IndexAudit {
  readonly index: string;
  readonly unique: boolean;
  /** Tells how and when the snapshot was read. */
  readonly source: string;
  readonly ofRecords: readonly IndexEntry[];
  readonly inIndex: readonly IndexEntry[];
  /** The ids with a mark. They may have stale entries, and may lack those of an index that is not unique. */
  readonly marked?: readonly string[];
  /** The ids that were deleted in a full store, which has no room for a mark. They may have stale entries. */
  readonly unmarked?: readonly string[];
}

export function checkIndexes(audits: readonly IndexAudit[]): readonly Violation[] {
  const found = new Violations('index');
  const text = ({ value, id }: IndexEntry): string => `${value} of record ${id}`;
  for (const { index, unique, source, ofRecords, inIndex, marked = [], unmarked = [] } of audits) {
    const report = (what: string): void => found.add(`index ${index} ${what}, in ${source}`, { index });
    const missing = new Map(ofRecords.map((entry) => [text(entry), entry.id]));
    for (const entry of inIndex)
      if (!missing.delete(text(entry)) && !marked.includes(entry.id) && !unmarked.includes(entry.id))
        report(`has the stale entry ${text(entry)}`);
    for (const [entry, id] of missing) if (unique || !marked.includes(id)) report(`lacks the entry ${entry}`);
    if (unique && new Set(ofRecords.map(({ value }) => value)).size < ofRecords.length)
      report('is unique, but two records share a value');
  }
  return found.list;
}
