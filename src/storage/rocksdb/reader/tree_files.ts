/**
 * Reads the applied state and the records of a RocksDB tree without the binding.
 *
 * Invariant: the records are those of a snapshot of `RocksDbTree`: completed flushes, and each version once.
 */
import type { AppliedState, StoredRecord } from '../../../foundation/record.ts';
import type { Disk } from '../../disk/disk.ts';
import { findGenerations, missingCurrentError } from '../generation.ts';
import { decodeState, Row, STATE_KEY, type TreeState } from '../row_codec.ts';
import { type DatabaseFiles, readDatabase } from './database_files.ts';

export interface TreeFiles {
  /** Undefined if no flush is complete. */
  readonly applied: AppliedState | undefined;
  /** The applied index of the last flush that follows a gap in the write-ahead log, or 0. */
  readonly droppedIndex: number;
  /** Yields the records in order. @throws KvError CORRUPT; DiskError */
  records(): AsyncGenerator<StoredRecord[], void, void>;
}

/** @throws KvError CORRUPT, UNSUPPORTED_VERSION; DiskError */
export async function readTreeFiles(disk: Disk, path: string): Promise<TreeFiles> {
  const { current } = await findGenerations(disk, path);
  const directory = `${path}/rocksdb-${current ?? 1}`;
  const wasCreated = current !== undefined || (await disk.exists(`${directory}/CURRENT`));
  const database = wasCreated ? await readDatabase(disk, directory) : undefined;
  const state = database && (await stateOf(database));
  if (current === undefined && state !== undefined) throw missingCurrentError(path);
  const dropped = database?.dropped.findLast(({ key }) => key.equals(STATE_KEY))?.value;
  return {
    applied: state?.applied,
    droppedIndex: dropped === undefined ? 0 : decodeState(dropped).applied.index,
    async *records() {
      if (database === undefined || state === undefined) return;
      let row = new Row();
      let previous = new Row();
      for await (const rows of database.rows()) {
        const page: StoredRecord[] = [];
        for (const [key, value] of rows) {
          if (key.equals(STATE_KEY)) continue;
          row.parse(key);
          const record = row.record(value);
          if (row.flushId > state.flushId) continue;
          if (row.modRevision !== previous.modRevision || !row.hasKeyOf(previous)) page.push(record);
          [row, previous] = [previous, row];
        }
        yield page;
      }
    },
  };
}

/** The state row sorts first. */
async function stateOf(database: DatabaseFiles): Promise<TreeState | undefined> {
  for await (const [first] of database.rows())
    return first?.[0].equals(STATE_KEY) ? decodeState(first[1]) : undefined;
  return undefined;
}
