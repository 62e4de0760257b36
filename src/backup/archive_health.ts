/**
 * Assesses an archive. Its health (lag, gaps, a running archiver) follows from the listing. Verification
 * reads every snapshot part, record and log entry, and checks that adjacent segments share one history and
 * that no log is missing.
 */

import { KvError, messageOf } from '../foundation/errors.ts';
import { formatDuration } from '../foundation/wording/durations.ts';
import {
  type ArchivedSnapshot,
  type LogSegment,
  leaseName,
  logFolder,
  segmentName,
  snapshotFolder,
  snapshotName,
} from './archive/archive_format.ts';
import type { ArchiveStatus } from './archive/archive_lease.ts';
import type { ArchiveReader } from './archive/archive_reader.ts';
import {
  type Coverage,
  describeGeneration,
  historiesOf,
  noSnapshotText,
  type RestorableRange,
} from './archive/coverage.ts';
import { checkSnapshot } from './archive/snapshot_parts.ts';

interface ArchiveHealth {
  /** All writes up to this time on the store's clock are archived. 0 if nothing is archived. */
  readonly upToMs: number;
  /** Descriptions of the problems found. Empty if the archive is healthy. */
  readonly problems: readonly string[];
}

interface HealthOptions {
  readonly nowMs: number;
  /** A greater lag is reported as a problem. */
  readonly maxLagMs: number;
}

export function healthOf(
  coverage: Coverage,
  status: ArchiveStatus | undefined,
  { nowMs, maxLagMs }: HealthOptions,
): ArchiveHealth {
  const { stretches, gaps, generations } = coverage;
  const newest = stretches.at(-1);
  const current = generations.findLast(({ isPruned }) => !isPruned);
  const progress = status?.progress;
  const upToMs = newest?.untilMs ?? 0;
  const problems: string[] = [];
  if (newest === undefined) problems.push('there is no snapshot: nothing can be restored');
  if (status === undefined) problems.push('no archiver has written to this location');
  else if (status.isDamaged === true) problems.push(`${leaseName(status.term)} is damaged`);
  else if (status.released)
    problems.push(`no archiver is running: the last one, ${status.holder}, was stopped`);
  else if (nowMs - status.renewedMs > 2 * status.ttlMs)
    problems.push(
      `the archiver ${status.holder} last renewed its lease ${formatDuration(roundToSeconds(nowMs - status.renewedMs))} ago`,
    );
  if (newest !== undefined && nowMs - upToMs > maxLagMs)
    problems.push(`the archive is ${formatDuration(roundToSeconds(nowMs - upToMs))} behind`);
  for (const one of newest === undefined ? [] : generations) {
    if (one.isPruned || one.ranges.length > 0) continue;
    const isStarting = one.name === progress?.generation && !progress.snapshotIndex && !status?.released;
    problems.push(
      isStarting
        ? 'the newest generation has no snapshot yet'
        : `generation ${one.number} has ${noSnapshotText(one, generations)}`,
    );
  }
  if (newest !== undefined && current?.name === newest.generation.name && newest.to.index < current.end.index)
    problems.push(
      `the log after revision ${newest.to.revision} is missing or damaged: the newest state can't be restored`,
    );
  const histories = historiesOf(coverage);
  if (histories.length > 1) {
    const list = histories.map((history) => describeGeneration(history.at(-1)!)).join(', ');
    problems.push(
      `there are ${histories.length} unrelated histories, so a restore needs --generation: ${list}`,
    );
  }
  if (gaps.length > 0) problems.push(`there ${gaps.length === 1 ? 'is 1 gap' : `are ${gaps.length} gaps`}`);
  if (progress !== undefined && progress.problem !== '') problems.push(progress.problem);
  return { upToMs, problems };
}

const roundToSeconds = (ms: number): number => Math.round(ms / 1_000) * 1_000;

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
