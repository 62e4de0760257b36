/** Iterates over the live keys of a range, holding only one page in memory at a time. */

import { type KeyRange, keyAfter, type StoredRecord } from '../../foundation/record.ts';
import type { KvEngine } from '../../storage/engine/engine_port.ts';

const PAGE_BYTES = 1024 * 1024;
const PAGE_KEYS = 1024;
/** The first page is small, because most scans that stop early stop near the start. */
const FIRST_PAGE_KEYS = 256;

export interface WalkOptions extends KeyRange {
  readonly revision: number;
  readonly reverse: boolean;
  /** Maximum number of keys to visit. */
  readonly maxKeys: number;
  /** Called before each page to decide whether to load values. */
  readonly withValues: () => boolean;
}

/**
 * Calls `visit` for each record until it returns false, and returns the number of records visited. Each
 * record is a view, valid only during the callback.
 * REQUIRES: the range is loaded, and no write happens during the scan.
 */
export function walkRange(
  engine: KvEngine,
  walk: WalkOptions,
  visit: (record: StoredRecord) => boolean,
): number {
  const { revision, reverse, maxKeys, withValues } = walk;
  let { start, end } = walk;
  let seen = 0;
  while (seen < maxKeys) {
    const limit = Math.min(maxKeys - seen, seen === 0 ? FIRST_PAGE_KEYS : PAGE_KEYS);
    const keysOnly = !withValues();
    const page = engine.page({ start, end, revision, reverse, limit, maxBytes: PAGE_BYTES, keysOnly });
    for (const record of page.records) {
      seen++;
      if (!visit(record)) return seen;
    }
    const last = page.records.at(-1);
    if (!page.more || last === undefined) break;
    if (reverse) end = new Uint8Array(last.key);
    else start = keyAfter(last.key);
  }
  return seen;
}
