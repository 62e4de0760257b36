/**
 * Reads which tables and write-ahead logs make up a RocksDB database. CURRENT names the manifest, a log file
 * whose records are edits. Numbers are varints, and strings have a length prefix.
 *
 *     edit          := (tag field)*
 *     deleted table := level number
 *     new table     := level number sizeBytes smallestKey largestKey sequence sequence (tag string)* 1
 *
 * Invariant: only an incomplete last edit is ignored.
 */
import type { Disk } from '../../disk/disk.ts';
import { corruptFileError, Fields } from './encoding.ts';
import { type Gap, readLogFile } from './log_file.ts';
import { parseWrite, type TableFile } from './table_file.ts';

const COMPARATOR = 1;
const LOG_NUMBER = 2;
const LAST_SEQUENCE = 4;
const DELETED_TABLE = 6;
const NEW_TABLE = 103;
/** The next file, the previous log and the highest column family. */
const UNUSED_NUMBERS = [3, 9, 203];
const END_OF_TABLE = 1;
/** A compaction hint, the oldest log to keep, two times, and a file checksum with its name, both unset. */
const UNUSED_TABLE_FIELDS = [2, 3, 5, 6, 7, 8];

interface LiveFiles {
  readonly tables: readonly TableFile[];
  /** The tables hold the writes of all logs with a lower number. */
  readonly logNumber: number;
  /** No table holds a later write. */
  readonly lastSequence: number;
}

/** @throws KvError CORRUPT; DiskError */
export async function readLiveFiles(disk: Disk, directory: string): Promise<LiveFiles> {
  const path = await manifestPath(disk, directory);
  const tables = new Map<number, TableFile>();
  let logNumber: number | undefined;
  let lastSequence: number | undefined;
  let gap: Gap | undefined;
  for await (const edit of readLogFile(disk, path)) {
    if (!(edit instanceof Fields)) {
      if (edit.problem !== 'incomplete record') throw corruptFileError(path, edit.offset, edit.problem);
      gap ??= edit;
      continue;
    }
    if (gap !== undefined) throw corruptFileError(path, gap.offset, gap.problem);
    while (edit.hasMore) {
      const tag = edit.varint();
      if (tag === COMPARATOR) {
        if (String(edit.lengthPrefixed()) !== 'leveldb.BytewiseComparator')
          throw edit.corrupt('unsupported comparator');
      } else if (tag === LOG_NUMBER) logNumber = Math.max(logNumber ?? 0, edit.varint());
      else if (tag === LAST_SEQUENCE) lastSequence = edit.varint();
      else if (tag === DELETED_TABLE) {
        edit.varint();
        if (!tables.delete(edit.varint())) throw edit.corrupt('an edit deletes an unknown table');
      } else if (tag === NEW_TABLE) tables.set(...readNewTable(edit, directory));
      else if (UNUSED_NUMBERS.includes(tag)) edit.varint();
      else throw edit.corrupt(`unsupported manifest tag ${tag}`);
    }
  }
  if (logNumber === undefined || lastSequence === undefined)
    throw corruptFileError(path, gap?.offset ?? 0, 'incomplete manifest');
  return { tables: [...tables.values()], logNumber, lastSequence };
}

async function manifestPath(disk: Disk, directory: string): Promise<string> {
  const path = `${directory}/CURRENT`;
  if (!(await disk.exists(path))) throw corruptFileError(path, 0, 'the file is missing');
  const text = Buffer.from(await disk.readFile(path)).toString('latin1');
  if (!/^MANIFEST-\d{1,20}\n$/.test(text)) throw corruptFileError(path, 0, 'invalid manifest name');
  return `${directory}/${text.trimEnd()}`;
}

function readNewTable(edit: Fields, directory: string): [number, TableFile] {
  const level = edit.varint();
  const number = edit.varint();
  const sizeBytes = edit.varint();
  const smallest = parseWrite(edit, edit.lengthPrefixed(), undefined);
  edit.lengthPrefixed();
  edit.varint();
  edit.varint();
  for (let tag = edit.varint(); tag !== END_OF_TABLE; tag = edit.varint()) {
    if (!UNUSED_TABLE_FIELDS.includes(tag)) throw edit.corrupt(`unsupported table field ${tag}`);
    edit.lengthPrefixed();
  }
  return [
    number,
    { path: `${directory}/${String(number).padStart(6, '0')}.sst`, level, sizeBytes, smallest },
  ];
}
