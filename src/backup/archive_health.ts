/** Assesses an archive's health: its lag, its gaps and whether an archiver is running. Does no I/O. */
import { formatDuration } from '../foundation/durations.ts';
import { leaseName } from './archive/archive_format.ts';
import type { ArchiveStatus } from './archive/archive_lease.ts';
import type { Coverage } from './archive/coverage.ts';
import { describeGeneration, historiesOf, noSnapshotText } from './archive/histories.ts';

export interface ArchiveHealth {
  /** All writes up to this time on the store's clock are archived. 0 if nothing is archived. */
  readonly upToMs: number;
  /** Descriptions of the problems found. Empty if the archive is healthy. */
  readonly problems: readonly string[];
}

export interface HealthOptions {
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
  if (status === undefined) problems.push('nobody has archived here');
  else if (status.isDamaged === true) problems.push(`${leaseName(status.term)} is damaged`);
  else if (status.released) problems.push(`no archiver runs: the last one, ${status.holder}, was stopped`);
  else if (nowMs - status.renewedMs > 2 * status.ttlMs)
    problems.push(
      `the archiver ${status.holder} was last heard ${formatDuration(roundToSeconds(nowMs - status.renewedMs))} ago`,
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
