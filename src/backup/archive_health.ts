/** Assesses an archive's health: its lag, its gaps and whether an archiver is running. Does no I/O. */
import { formatDuration } from '../foundation/durations.ts';
import type { ArchiveStatus } from './archive/archive_lease.ts';
import type { Coverage } from './archive/coverage.ts';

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
  { stretches, gaps }: Coverage,
  status: ArchiveStatus | undefined,
  { nowMs, maxLagMs }: HealthOptions,
): ArchiveHealth {
  const newest = stretches.at(-1);
  const progress = status?.progress;
  const isCurrent = newest !== undefined && progress?.generation === newest.generation.name;
  const confirmedMs = isCurrent && newest.to.index >= progress.index ? progress.confirmedMs : 0;
  const upToMs = Math.max(newest?.to.timeMs ?? 0, confirmedMs);
  const problems: string[] = [];
  if (newest === undefined) problems.push('there is no snapshot: nothing can be restored');
  if (status === undefined) problems.push('nobody has archived here');
  else if (status.released) problems.push(`no archiver runs: the last one, ${status.holder}, was stopped`);
  else if (nowMs - status.renewedMs > 2 * status.ttlMs)
    problems.push(
      `the archiver ${status.holder} was last heard ${formatDuration(roundToSeconds(nowMs - status.renewedMs))} ago`,
    );
  if (newest !== undefined && nowMs - upToMs > maxLagMs)
    problems.push(`the archive is ${formatDuration(roundToSeconds(nowMs - upToMs))} behind`);
  if (newest !== undefined && progress !== undefined && !isCurrent)
    problems.push('the newest generation has no snapshot yet');
  if (gaps.length > 0) problems.push(`there ${gaps.length === 1 ? 'is 1 gap' : `are ${gaps.length} gaps`}`);
  if (progress !== undefined && progress.problem !== '') problems.push(progress.problem);
  return { upToMs, problems };
}

const roundToSeconds = (ms: number): number => Math.round(ms / 1_000) * 1_000;
