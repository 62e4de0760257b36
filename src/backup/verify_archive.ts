/**
 * Verifies an archive by reading every snapshot part, record and log entry, and checks that adjacent segments
 * share one history and that no log is missing.
 */
import { KvError, messageOf } from '../foundation/errors.ts';
import {
  type ArchivedSnapshot,
  type LogSegment,
  logFolder,
  segmentName,
  snapshotFolder,
  snapshotName,
} from './archive/archive_format.ts';
import type { ArchiveReader } from './archive/archive_reader.ts';
import type { RestorableRange } from './archive/coverage.ts';
import { noSnapshotText } from './archive/histories.ts';
import { checkSnapshot } from './archive/snapshot_check.ts';

export interface CheckResult {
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
): AsyncGenerator<CheckResult, void, undefined> {
  const { stretches, gaps, generations } = await reader.coverage();
  const chosen = newestOnly ? stretches.slice(-1) : stretches;
  for (const range of chosen) {
    const snapshots = newestOnly ? range.snapshots.slice(-1) : range.snapshots;
    for (const snapshot of snapshots) yield await verifySnapshot(reader, snapshot);
    yield* verifySegments(reader, range, newestOnly ? snapshots[0]!.index : 0);
  }
  for (const { generation, after, before } of newestOnly ? [] : gaps)
    yield missingLog(generation.name, after.index, before.index);
  for (const generation of newestOnly ? generations.slice(-1) : generations) {
    const { name, ranges, end, isPruned } = generation;
    const index = ranges.at(-1)?.to.index;
    if (index !== undefined && index < end.index) yield missingLog(name, index, end.index);
    if (index === undefined && !isPruned) {
      const folder = snapshotFolder(name);
      yield { name: folder, count: 0, problem: `${folder}: ${noSnapshotText(generation, generations)}` };
    }
  }
}

function missingLog(generation: string, after: number, last: number): CheckResult {
  const name = logFolder(generation);
  return {
    name,
    count: 0,
    problem: `${name}: entries between ${after + 1} and ${last} are missing or damaged`,
  };
}

async function verifySnapshot(reader: ArchiveReader, snapshot: ArchivedSnapshot): Promise<CheckResult> {
  return runCheck(snapshotName(snapshot), async () =>
    checkSnapshot(snapshot, await reader.parts(snapshot), (part) => reader.part(part)),
  );
}

async function* verifySegments(
  reader: ArchiveReader,
  { segments }: RestorableRange,
  after: number,
): AsyncGenerator<CheckResult, void, undefined> {
  let previous: { readonly segment: LogSegment; readonly term: number } | undefined;
  for (const segment of segments) {
    if (segment.last <= after) continue;
    yield await runCheck(segmentName(segment), async () => {
      const { entries, previousTerm } = await reader.segment(segment);
      const follows = previous?.segment.last === segment.first - 1;
      if (follows && previousTerm !== 0 && previousTerm !== previous?.term)
        throw new KvError('CORRUPT', 'its entries do not follow those before it');
      previous = { segment, term: entries.at(-1)?.term ?? 0 };
      return entries.length;
    });
  }
}

async function runCheck(name: string, check: () => Promise<number>): Promise<CheckResult> {
  try {
    return { name, count: await check(), problem: undefined };
  } catch (error) {
    const isObjectError =
      error instanceof KvError &&
      ['CORRUPT', 'NOT_FOUND', 'UNSUPPORTED_VERSION', 'PROTOCOL'].includes(error.code);
    if (!isObjectError) throw error;
    return { name, count: 0, problem: messageOf(error) };
  }
}
