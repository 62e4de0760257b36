/** Feeds the table builder from a run that has no memory to flush from. */
import { copyRecord, type StoredRecord } from '../../../foundation/record.ts';
import type { Run } from '../../tree.ts';

const PAGE_RECORDS = 256;

/** Yields a run's records in pages. Copies them, because their views expire at the next iteration. */
export async function* pagesOf(run: Run): AsyncGenerator<StoredRecord[], void, void> {
  let page: StoredRecord[] = [];
  for (const record of run.records()) {
    page.push(copyRecord(record));
    if (page.length < PAGE_RECORDS) continue;
    yield page;
    page = [];
  }
  if (page.length > 0) yield page;
}
