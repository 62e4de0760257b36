/**
 * Reads a RocksDB database without the binding, by merging its tables and write-ahead logs. It knows only
 * what RocksDB 6.17 writes with the options of level_binding.ts.
 *
 *     log record := sequence:u64 count:u32 (0 key | 1 key value)*
 *
 * Invariants:
 * - Nothing is written.
 * - The rows are the result of a prefix of the write batches: replay ends at the first missing one.
 * - Memory holds the logs, which RocksDB limits to two write buffers. Each level, and each table of level 0,
 *   adds one open file, its index and the blocks read ahead.
 */
import type { Disk } from '../../disk/disk.ts';
import { compareWrites, corruptFileError, Fields, type Write } from './encoding.ts';
import { readLogFile } from './log_file.ts';
import { readLiveFiles } from './manifest_file.ts';
import { readTable, type TableFile } from './table_file.ts';

const PAGE_BYTES = 128 * 1024;

type RawRow = readonly [key: Buffer, value: Buffer];

export interface DatabaseFiles {
  /** Yields the rows in key order, in pages that are not empty. @throws KvError CORRUPT; DiskError */
  rows(): AsyncGenerator<RawRow[], void, void>;
  /** The writes that follow a missing batch, oldest first. `rows` leaves them out. */
  readonly dropped: readonly Write[];
}

/** Sorted writes, in pages that are not empty. */
type SortedRun = AsyncGenerator<readonly Write[], void, void>;

/** Leaves no file open. @throws KvError CORRUPT; DiskError */
export async function readDatabase(disk: Disk, directory: string): Promise<DatabaseFiles> {
  const { tables, logNumber, lastSequence } = await readLiveFiles(disk, directory);
  const logs = (await disk.list(directory))
    .filter((name) => /^\d+\.log$/.test(name) && Number.parseInt(name, 10) >= logNumber)
    .sort((a, b) => Number.parseInt(a, 10) - Number.parseInt(b, 10))
    .map((name) => `${directory}/${name}`);
  const { replayed, dropped } = await replay(disk, logs, lastSequence);
  const groups = new Map<number | string, TableFile[]>();
  for (const table of [...tables].sort((a, b) => compareWrites(a.smallest, b.smallest))) {
    // Only the tables of level 0 overlap.
    const id = table.level === 0 ? table.path : table.level;
    if (!groups.has(id)) groups.set(id, []);
    groups.get(id)!.push(table);
  }
  async function* logRun(): SortedRun {
    if (replayed.length > 0) yield replayed;
  }
  async function* tableRun(group: readonly TableFile[]): SortedRun {
    for (const table of group) yield* readTable(disk, table);
  }
  return { dropped, rows: () => merge([logRun(), ...[...groups.values()].map(tableRun)], directory) };
}

async function replay(
  disk: Disk,
  logs: readonly string[],
  lastSequence: number,
): Promise<{ replayed: Write[]; dropped: Write[] }> {
  const replayed: Write[] = [];
  const dropped: Write[] = [];
  let next: number | undefined;
  let hasGap = false;
  for (const path of logs)
    for await (const batch of readLogFile(disk, path)) {
      if (!(batch instanceof Fields)) {
        hasGap = true;
        continue;
      }
      const first = batch.fixed(8);
      const end = first + batch.fixed(4);
      const follows = next === undefined ? !hasGap && first <= lastSequence + 1 : first === next;
      const target = follows && dropped.length === 0 ? replayed : dropped;
      for (let sequence = first; sequence < end; sequence++) {
        const isPut = batch.isPut();
        target.push({
          key: batch.lengthPrefixed(),
          sequence,
          value: isPut ? batch.lengthPrefixed() : undefined,
        });
      }
      if (batch.hasMore) throw batch.corrupt('a batch has more writes than it declares');
      if (follows) next = end;
    }
  return { replayed: replayed.sort(compareWrites), dropped };
}

interface Cursor {
  readonly run: SortedRun;
  readonly writes: readonly Write[];
  at: number;
}

async function* merge(runs: readonly SortedRun[], directory: string): AsyncGenerator<RawRow[], void, void> {
  /** Sorted so that the last cursor has the next write. */
  const cursors: Cursor[] = [];
  const headOf = ({ writes, at }: Cursor): Write => writes[at]!;
  const insert = (cursor: Cursor): void => {
    let at = cursors.length;
    for (; at > 0 && compareWrites(headOf(cursors[at - 1]!), headOf(cursor)) < 0; at--)
      cursors[at] = cursors[at - 1]!;
    cursors[at] = cursor;
  };
  const load = async (run: SortedRun): Promise<void> => {
    const next = await run.next();
    if (!next.done) insert({ run, writes: next.value, at: 0 });
  };
  try {
    for (const run of runs) await load(run);
    let previous: Write | undefined;
    const page: RawRow[] = [];
    let bytes = 0;
    for (let cursor = cursors.pop(); cursor !== undefined; cursor = cursors.pop()) {
      const write = headOf(cursor);
      const order = previous === undefined ? -1 : Buffer.compare(previous.key, write.key);
      if (order > 0 || (order === 0 && previous!.sequence < write.sequence))
        throw corruptFileError(directory, 0, 'keys are out of order');
      if (order < 0 && write.value !== undefined) page.push([write.key, write.value]);
      previous = write;
      // Hidden writes count too, because a row keeps its whole block in memory.
      bytes += write.key.length + (write.value?.length ?? 0);
      if (bytes >= PAGE_BYTES && page.length > 0) {
        yield page.splice(0);
        bytes = 0;
      }
      if (++cursor.at < cursor.writes.length) insert(cursor);
      else await load(cursor.run);
    }
    if (page.length > 0) yield page;
  } finally {
    for (const run of runs) await run.return();
  }
}
