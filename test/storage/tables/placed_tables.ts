/** Fake tables (metadata without files) for tests of the levels, the manifest and the picker. */
import type { TableInfo } from '../../../src/storage/tables/format/format.ts';
import type { PlacedTable } from '../../../src/storage/tables/format/levels.ts';
import { bytes } from '../../support/bytes.ts';

let lastNumber = 0;

export interface TableOverrides extends Partial<Omit<TableInfo, 'smallestKey' | 'largestKey'>> {
  readonly flushSequence?: number;
  readonly cleanedRevision?: number;
}

/** Returns metadata for a table with the given key range. It has 100 records and 1000 bytes by default. */
export function tableInfo(smallest: string, largest: string, facts: TableOverrides = {}): TableInfo {
  const { flushSequence: _, cleanedRevision: __, ...info } = facts;
  return {
    fileNumber: ++lastNumber,
    fileBytes: 1000,
    recordCount: 100,
    keyCount: 100,
    tombstoneCount: 0,
    blockCount: 5,
    smallestRevision: 1,
    largestRevision: 1000,
    dataBytes: 900,
    smallestKey: bytes(smallest),
    largestKey: bytes(largest),
    ...info,
  };
}

export function placedTable(smallest: string, largest: string, facts: TableOverrides = {}): PlacedTable {
  return {
    info: tableInfo(smallest, largest, facts),
    flushSequence: facts.flushSequence ?? 1,
    cleanedRevision: facts.cleanedRevision ?? 0,
  };
}
