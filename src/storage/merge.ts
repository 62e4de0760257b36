/**
 * Merges pages from several sources, which are listed newest first. A record can briefly exist in both a
 * flushing memtable and the tree. For such duplicates, the first source wins.
 */
import { compareKeys, compareRecords, type StoredRecord } from '../foundation/record.ts';

/** A position in a list of records that is sorted in merge order. */
export interface PageCursor {
  readonly records: readonly StoredRecord[];
  at: number;
}

export function pageCursor(records: readonly StoredRecord[]): PageCursor {
  return { records, at: 0 };
}

/**
 * Returns the newest record of the next key in scan direction, or undefined at the end. Advances all cursors
 * past that key.
 * REQUIRES: each source has at most one record per key.
 */
export function nextByKey(cursors: readonly PageCursor[], reverse: boolean): StoredRecord | undefined {
  let best: StoredRecord | undefined;
  for (const cursor of cursors) {
    const record = cursor.records[cursor.at];
    if (record === undefined) continue;
    if (best === undefined) {
      best = record;
      continue;
    }
    const order = compareKeys(record.key, best.key);
    if (order === 0 ? record.modRevision > best.modRevision : reverse ? order > 0 : order < 0) best = record;
  }
  if (best === undefined) return undefined;
  for (const cursor of cursors) {
    const record = cursor.records[cursor.at];
    if (record !== undefined && (record === best || compareKeys(record.key, best.key) === 0)) cursor.at++;
  }
  return best;
}

/**
 * Returns the next record in record order, or undefined at the end. Advances all cursors past it and its
 * duplicates.
 */
export function nextVersion(cursors: readonly PageCursor[]): StoredRecord | undefined {
  let best: StoredRecord | undefined;
  for (const cursor of cursors) {
    const record = cursor.records[cursor.at];
    if (record !== undefined && (best === undefined || compareRecords(record, best) < 0)) best = record;
  }
  if (best === undefined) return undefined;
  for (const cursor of cursors) {
    const record = cursor.records[cursor.at];
    if (record !== undefined && (record === best || compareRecords(record, best) === 0)) cursor.at++;
  }
  return best;
}
