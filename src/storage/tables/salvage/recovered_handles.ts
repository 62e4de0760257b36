/**
 * Recovers the lost handles of a table of keys from its value tables, which hold whole records.
 *
 * Invariant: nothing is guessed. A value table also holds garbage, so its records in the holes count only if
 * their lengths add up to exactly the references that the intact blocks leave unexplained.
 */
import { compareKeys, compareRecords, type StoredRecord } from '../../../foundation/record.ts';
import type { TableInfo } from '../format/format.ts';
import { addReference, FLAG_SEPARATED, HANDLE_BYTES, isSeparated } from '../format/handle.ts';
import type { BlockRecord } from '../verify_table.ts';
import { type DamagedTable, firstNotEarlier } from './damaged_table.ts';

/** The intact records around a run of holes, and what is recovered between them. */
interface Stretch {
  readonly before: StoredRecord | undefined;
  after?: StoredRecord;
  readonly records: StoredRecord[];
}

export interface RecoveredHandles {
  /** The records of each run of holes, in order. */
  readonly records: StoredRecord[][];
  /** True if the holes held nothing else. */
  readonly isComplete: boolean;
}

/** @param readValues Returns undefined for a value table that is damaged too. */
export async function recoverHandles(
  table: DamagedTable,
  info: TableInfo,
  readValues: (fileNumber: number) => Promise<DamagedTable> | undefined,
): Promise<RecoveredHandles> {
  const stretches: Stretch[] = [];
  const intactBytes = new Map<number, number>();
  let missing = info.recordCount;
  let last: StoredRecord | undefined;
  for (const block of table.blocks()) {
    const stretch = stretches.at(-1);
    if (Array.isArray(block)) {
      if (stretch !== undefined) stretch.after ??= block[0]!;
      for (const record of block) if (isSeparated(record)) addReference(intactBytes, record.value, 0);
      missing -= block.length;
      last = block.at(-1);
    } else if (stretch === undefined || stretch.after !== undefined)
      stretches.push({ before: last, records: [] });
  }
  for (const [fileNumber, bytes] of info.references ?? []) {
    let unexplainedBytes = bytes - (intactBytes.get(fileNumber) ?? 0);
    const values = unexplainedBytes > 0 ? await readValues(fileNumber) : undefined;
    const found: StoredRecord[] = [];
    let number = 0;
    for (const block of values?.blocks() ?? []) {
      if (!Array.isArray(block)) unexplainedBytes = Number.NaN;
      for (const record of Array.isArray(block) ? block : []) {
        if (!fits(record, info) || stretchOf(record, stretches) === undefined) continue;
        unexplainedBytes -= record.value.length;
        found.push(withHandle(record, fileNumber, number));
      }
      number++;
    }
    if (unexplainedBytes !== 0) continue;
    for (const record of found) stretchOf(record, stretches)!.records.push(record);
    missing -= found.length;
  }
  return { records: stretches.map(({ records }) => records.sort(compareRecords)), isComplete: missing === 0 };
}

function fits({ key, modRevision }: StoredRecord, info: TableInfo): boolean {
  if (modRevision < info.smallestRevision || modRevision > info.largestRevision) return false;
  return compareKeys(info.smallestKey, key) <= 0 && compareKeys(key, info.largestKey) <= 0;
}

function stretchOf(record: StoredRecord, stretches: readonly Stretch[]): Stretch | undefined {
  const stretch = firstNotEarlier(
    stretches,
    ({ after }) => after !== undefined && compareRecords(after, record) <= 0,
  );
  return stretch?.before === undefined || compareRecords(stretch.before, record) < 0 ? stretch : undefined;
}

function withHandle(record: BlockRecord, fileNumber: number, block: number): StoredRecord {
  const value = Buffer.allocUnsafe(HANDLE_BYTES);
  let at = value.writeUIntLE(record.value.length, 0, 3);
  at = value.writeUIntLE(fileNumber, at, 5);
  at = value.writeUInt32LE(block, at);
  value.writeUInt16LE(record.offset, at);
  return { ...record, value, flags: record.flags | FLAG_SEPARATED };
}
