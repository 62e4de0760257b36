/**
 * Verifies an archive by reading every snapshot part, record and log entry, and checks that adjacent segments
 * share one history.
 */
import { KvError, messageOf } from '../errors.ts';
import {
  type ArchivedSnapshot,
  type LogSegment,
  segmentName,
  snapshotName,
} from './archive/archive_format.ts';
import type { ArchiveReader } from './archive/archive_reader.ts';
import type { Stretch } from './archive/coverage.ts';
import { checkSnapshot } from './archive/snapshot_check.ts';

export interface Checked {
  readonly name: string;
  /** The number of records in a snapshot, or of entries in a log segment. */
  readonly count: number;
  /** The problem found, or undefined if the object is intact. */
  readonly problem: string | undefined;
}

/**
 * Yields a result for each object as it is checked.
 * @param newestOnly Check only the newest snapshot and the log after it.
 * @throws KvError if the target is unreadable or the key is wrong
 */
export async function* verifyArchive(
  reader: ArchiveReader,
  newestOnly: boolean,
): AsyncGenerator<Checked, void, undefined> {
  const { stretches } = await reader.coverage();
  const chosen = newestOnly ? stretches.slice(-1) : stretches;
  for (const stretch of chosen) {
    const snapshots = newestOnly ? stretch.snapshots.slice(-1) : stretch.snapshots;
    for (const snapshot of snapshots) yield await checkedSnapshot(reader, snapshot);
    yield* checkedLog(reader, stretch, newestOnly ? snapshots[0]!.index : 0);
  }
}

async function checkedSnapshot(reader: ArchiveReader, snapshot: ArchivedSnapshot): Promise<Checked> {
  return checked(snapshotName(snapshot), async () =>
    checkSnapshot(snapshot, await reader.parts(snapshot), (part) => reader.part(part)),
  );
}

async function* checkedLog(
  reader: ArchiveReader,
  { segments }: Stretch,
  after: number,
): AsyncGenerator<Checked, void, undefined> {
  let before: { readonly segment: LogSegment; readonly term: number } | undefined;
  for (const segment of segments) {
    if (segment.last <= after) continue;
    yield await checked(segmentName(segment), async () => {
      const { entries, previousTerm } = await reader.segment(segment);
      const follows = before?.segment.last === segment.first - 1;
      if (follows && previousTerm !== 0 && previousTerm !== before?.term)
        throw new KvError('CORRUPT', 'its entries do not follow those before it');
      before = { segment, term: entries.at(-1)?.term ?? 0 };
      return entries.length;
    });
  }
}

async function checked(name: string, check: () => Promise<number>): Promise<Checked> {
  try {
    return { name, count: await check(), problem: undefined };
  } catch (error) {
    const isOfObject =
      error instanceof KvError &&
      ['CORRUPT', 'NOT_FOUND', 'UNSUPPORTED_VERSION', 'PROTOCOL'].includes(error.code);
    if (!isOfObject) throw error;
    return { name, count: 0, problem: messageOf(error) };
  }
}
