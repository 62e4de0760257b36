/**
 * Selects the snapshot and log segments for a point-in-time restore. Does no I/O.
 *
 * Invariant: a restore never yields an older or newer state than requested. A point that cannot be restored
 * exactly is rejected with a list of the restorable ranges.
 */
import { KvError } from '../../errors.ts';
import { type ArchivedSnapshot, type LogSegment, parseGeneration } from './archive_format.ts';
import {
  type ArchivePoint,
  type Coverage,
  contiguousSegments,
  pointOf,
  type RestorableRange,
} from './coverage.ts';

/** The point to restore to. Set either `timeMs` or `revision`, or neither for the latest state. */
export interface RestorePoint {
  /** Restores all writes up to this time on the store's clock. */
  readonly timeMs?: number | undefined;
  readonly revision?: number | undefined;
  /** Restricts the search to this generation. Defaults to the newest one that covers the point. */
  readonly generation?: string | undefined;
}

export interface RestorePlan {
  readonly generation: string;
  /** The id of the archived cluster, in decimal. */
  readonly clusterId: string;
  readonly snapshot: ArchivedSnapshot;
  /**
   * The segments that cover the log from the snapshot to at least the restore point. They may overlap, and
   * `ArchiveReader.entries` removes duplicates.
   */
  readonly segments: readonly LogSegment[];
  readonly moment: RestorePoint;
  /** The last point that the snapshot and segments cover. */
  readonly to: ArchivePoint;
}

/**
 * @param confirmedMs The time up to which the lease confirms that the archive is complete. It lets an idle
 * store be restored to a time after its last entry.
 * @throws KvError NOT_FOUND if the archive has no snapshot or does not cover `moment`
 */
export function planRestore(coverage: Coverage, moment: RestorePoint, confirmedMs = 0): RestorePlan {
  const { timeMs, revision, generation } = moment;
  const stretches = coverage.stretches.filter(
    (range) => generation === undefined || range.generation.name === generation,
  );
  const newest = coverage.stretches.at(-1);
  if (newest === undefined || stretches.length === 0) {
    const what = generation === undefined ? 'no snapshot' : `no snapshot of the generation ${generation}`;
    throw new KvError('NOT_FOUND', `the archive has ${what}: nothing can be restored`);
  }
  const range = stretches.findLast((candidate) => {
    const from = pointOf(candidate.snapshots[0]!);
    if (revision !== undefined) return from.revision <= revision && revision <= candidate.to.revision;
    const toMs = candidate === newest ? Math.max(candidate.to.timeMs, confirmedMs) : candidate.to.timeMs;
    return timeMs === undefined || (from.timeMs <= timeMs && timeMs <= toMs);
  });
  if (range === undefined) throw notCoveredError(stretches, moment);
  const snapshot = range.snapshots.findLast(
    (candidate) =>
      (revision === undefined || candidate.revision <= revision) &&
      (timeMs === undefined || candidate.timeMs <= timeMs),
  )!;
  const segments = segmentsUpTo(contiguousSegments(range.segments, snapshot.index), moment);
  const last = segments.at(-1);
  return {
    generation: range.generation.name,
    clusterId: parseGeneration(range.generation.name)!.clusterId,
    snapshot,
    segments,
    moment,
    to:
      last === undefined
        ? pointOf(snapshot)
        : { index: last.last, revision: Math.max(last.revision, snapshot.revision), timeMs: last.toMs },
  };
}

function segmentsUpTo(segments: readonly LogSegment[], { timeMs, revision }: RestorePoint): LogSegment[] {
  const chosen: LogSegment[] = [];
  for (const segment of segments) {
    if (timeMs !== undefined && segment.fromMs > timeMs) break;
    chosen.push(segment);
    if (revision !== undefined && segment.revision >= revision) break;
  }
  return chosen;
}

function notCoveredError(stretches: readonly RestorableRange[], { timeMs, revision }: RestorePoint): KvError {
  const requested = revision === undefined ? new Date(timeMs!).toISOString() : `revision ${revision}`;
  const show = ({ timeMs: at, revision: number }: ArchivePoint): string =>
    revision === undefined ? new Date(at).toISOString() : String(number);
  const last = stretches
    .slice(-5)
    .map(({ snapshots, to }) => `${show(pointOf(snapshots[0]!))} to ${show(to)}`);
  return new KvError('NOT_FOUND', `the archive can't go back to ${requested}; it can to: ${last.join(', ')}`);
}
