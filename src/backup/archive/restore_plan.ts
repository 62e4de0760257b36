/**
 * Which snapshot and which log segments give the store as of a moment. Pure.
 *
 * Invariant: a moment that can't be restored exactly is refused, with those that can: nobody gets an older or a newer state than was asked for.
 */
import { KvError } from '../../errors.ts';
import { type ArchivedSnapshot, type LogSegment, parseGeneration } from './archive_format.ts';
import { type ArchivePoint, type Coverage, pointOf, type Stretch, unbrokenLog } from './coverage.ts';

/** One of them; none: the newest state that there is. */
export interface Moment {
  /** The state after all writes up to this time, by the store's clock. */
  readonly timeMs?: number | undefined;
  readonly revision?: number | undefined;
  /** Only in this generation; else the newest that has the moment. */
  readonly generation?: string | undefined;
}

export interface RestorePlan {
  readonly generation: string;
  /** Decimal. Of the cluster that was archived. */
  readonly clusterId: string;
  readonly snapshot: ArchivedSnapshot;
  /** Every entry after the snapshot, up to the moment at least. They may overlap: ArchiveReader.entries gives each entry once. */
  readonly segments: readonly LogSegment[];
  readonly moment: Moment;
  /** How far snapshot and segments reach. */
  readonly to: ArchivePoint;
}

/**
 * @param confirmedMs until when the archive is known to have had everything (the lease says so): a store in which nothing was written since its last entry has a state then, too
 * @throws KvError NOT_FOUND: nothing is there, or nothing as of this moment
 */
export function planRestore(coverage: Coverage, moment: Moment, confirmedMs = 0): RestorePlan {
  const { timeMs, revision, generation } = moment;
  const stretches = coverage.stretches.filter(
    (stretch) => generation === undefined || stretch.generation.name === generation,
  );
  const newest = coverage.stretches.at(-1);
  if (newest === undefined || stretches.length === 0) {
    const what = generation === undefined ? 'no snapshot' : `no snapshot of the generation ${generation}`;
    throw new KvError('NOT_FOUND', `the archive has ${what}: nothing can be restored`);
  }
  const stretch = stretches.findLast((candidate) => {
    const from = pointOf(candidate.snapshots[0]!);
    if (revision !== undefined) return from.revision <= revision && revision <= candidate.to.revision;
    const toMs = candidate === newest ? Math.max(candidate.to.timeMs, confirmedMs) : candidate.to.timeMs;
    return timeMs === undefined || (from.timeMs <= timeMs && timeMs <= toMs);
  });
  if (stretch === undefined) throw notThere(stretches, moment);
  const snapshot = stretch.snapshots.findLast(
    (candidate) =>
      (revision === undefined || candidate.revision <= revision) &&
      (timeMs === undefined || candidate.timeMs <= timeMs),
  )!;
  const segments = upTo(unbrokenLog(stretch.segments, snapshot.index), moment);
  const last = segments.at(-1);
  return {
    generation: stretch.generation.name,
    clusterId: parseGeneration(stretch.generation.name)!.clusterId,
    snapshot,
    segments,
    moment,
    to:
      last === undefined
        ? pointOf(snapshot)
        : { index: last.last, revision: Math.max(last.revision, snapshot.revision), timeMs: last.toMs },
  };
}

function upTo(segments: readonly LogSegment[], { timeMs, revision }: Moment): LogSegment[] {
  const chosen: LogSegment[] = [];
  for (const segment of segments) {
    if (timeMs !== undefined && segment.fromMs > timeMs) break;
    chosen.push(segment);
    if (revision !== undefined && segment.revision >= revision) break;
  }
  return chosen;
}

function notThere(stretches: readonly Stretch[], { timeMs, revision }: Moment): KvError {
  const asked = revision === undefined ? new Date(timeMs!).toISOString() : `revision ${revision}`;
  const show = ({ timeMs: at, revision: number }: ArchivePoint): string =>
    revision === undefined ? new Date(at).toISOString() : String(number);
  const last = stretches
    .slice(-5)
    .map(({ snapshots, to }) => `${show(pointOf(snapshots[0]!))} to ${show(to)}`);
  return new KvError('NOT_FOUND', `the archive can't go back to ${asked}; it can to: ${last.join(', ')}`);
}
