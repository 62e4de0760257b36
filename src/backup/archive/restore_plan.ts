/**
 * Selects the snapshot and log segments for a point-in-time restore. Does no I/O.
 *
 * Invariants:
 * - A restore never yields an older or newer state than requested. A point that cannot be restored exactly is
 *   rejected with a list of the restorable ranges. So is the latest state, if the archive has lost its end.
 * - The plan never chooses between unrelated histories, and a gap in one generation is never filled from
 *   another.
 */
import { KvError } from '../../foundation/errors.ts';
import type { ArchivedSnapshot, LogSegment } from './archive_format.ts';
import {
  type ArchivedGeneration,
  type ArchivePoint,
  type Coverage,
  contiguousSegments,
  continues,
  describeGeneration,
  historiesOf,
  noSnapshotText,
  pointOf,
  type RestorableRange,
} from './coverage.ts';

/** The point to restore to. Set either `timeMs` or `revision`, or neither for the latest state. */
export interface RestorePoint {
  /** Restores all writes up to this time on the store's clock. */
  readonly timeMs?: number | undefined;
  readonly revision?: number | undefined;
  /** A generation's number or name. Defaults to the newest one that spans the point, if all are related. */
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
  /** If there are several generations: which one was chosen, and what the others hold. */
  readonly notes: readonly string[];
}

/**
 * @throws KvError NOT_FOUND if the archive does not cover `moment`; INVALID_ARGUMENT if it holds unrelated
 * histories and `moment` names no generation
 */
export function planRestore(coverage: Coverage, moment: RestorePoint): RestorePlan {
  const { timeMs, revision } = moment;
  const all = coverage.generations.filter(({ isPruned }) => !isPruned);
  if (coverage.stretches.length === 0)
    throw new KvError('NOT_FOUND', 'the archive has no snapshot: nothing can be restored');
  const candidates = candidatesOf(coverage, all, moment.generation);
  const generation = candidates.findLast(({ firstRevision, beganMs, end }) =>
    contains(moment, [firstRevision, end.revision], [beganMs, end.timeMs]),
  );
  const range = generation?.ranges.findLast(({ snapshots, to, fromMs, untilMs }) =>
    contains(moment, [snapshots[0]!.revision, to.revision], [fromMs, untilMs]),
  );
  const isLatest = (timeMs ?? revision) === undefined;
  if (isLatest && (range === undefined || range.to.index < generation!.end.index))
    throw lostEndError(generation!, all);
  if (generation === undefined || range === undefined) throw notCoveredError(all, moment);
  const snapshot = range.snapshots.findLast(
    (candidate) =>
      (revision === undefined || candidate.revision <= revision) &&
      (timeMs === undefined || candidate.timeMs <= timeMs),
  )!;
  const segments = segmentsUpTo(contiguousSegments(range.segments, snapshot.index), moment);
  const last = segments.at(-1);
  return {
    generation: generation.name,
    clusterId: generation.clusterId,
    notes: notesOn(generation, all),
    snapshot,
    segments,
    moment,
    to:
      last === undefined
        ? pointOf(snapshot)
        : { index: last.last, revision: Math.max(last.revision, snapshot.revision), timeMs: last.toMs },
  };
}

type Bounds = readonly [from: number, to: number];

function contains({ timeMs, revision }: RestorePoint, revisions: Bounds, times: Bounds): boolean {
  const [from, to] = revision === undefined ? times : revisions;
  const value = revision ?? timeMs;
  return value === undefined || (from <= value && value <= to);
}

function candidatesOf(
  coverage: Coverage,
  all: readonly ArchivedGeneration[],
  wanted: string | undefined,
): readonly ArchivedGeneration[] {
  if (wanted === undefined) {
    const histories = historiesOf(coverage);
    if (histories.length === 1) return all;
    // Letters, because a number would be taken for that of a generation.
    const lists = histories.map(
      (history, at) => ` history ${(at + 10).toString(36).toUpperCase()}:${choicesOf(all, history)}`,
    );
    const message = `the archive holds ${histories.length} unrelated histories; choose a generation:${lists.join(';')}`;
    throw new KvError('INVALID_ARGUMENT', message);
  }
  const found = all.filter(
    ({ name, number }) => wanted === name || (/^\d+$/.test(wanted) && Number(wanted) === number),
  );
  if (found.length === 1) return found;
  const problem = found.length === 0 ? 'no snapshot of generation' : 'several generations numbered';
  throw new KvError('NOT_FOUND', `the archive has ${problem} ${wanted}; choose one:${choicesOf(all)}`);
}

/** Two archivers that raced can leave generations with the same number. */
function flagOf({ name, number }: ArchivedGeneration, all: readonly ArchivedGeneration[]): string {
  return `--generation ${all.some((other) => other.number === number && other.name !== name) ? name : number}`;
}

const choicesOf = (all: readonly ArchivedGeneration[], listed = all): string =>
  listed
    .map((one) => {
      const choice = one.ranges.length === 0 ? noSnapshotText(one, all) : `add ${flagOf(one, all)}`;
      return ` ${describeGeneration(one)}: ${choice}`;
    })
    .join(';');

function notesOn(chosen: ArchivedGeneration, all: readonly ArchivedGeneration[]): string[] {
  if (all.length === 1) return [];
  const isContained = (one: ArchivedGeneration): boolean =>
    all.some(
      (later) =>
        later.number > one.number && continues(later, one) && (later === chosen || isContained(later)),
    );
  const others = all.filter((one) => one !== chosen && !isContained(one));
  return [
    `using ${describeGeneration(chosen)}`,
    ...others.map((one) =>
      one.ranges.length === 0
        ? `${describeGeneration(one)} may have held writes that this store lacks, but has no usable snapshot`
        : `${describeGeneration(one)} may hold writes that this store lacks; to restore it, use ${flagOf(one, all)}`,
    ),
  ];
}

function lostEndError(generation: ArchivedGeneration, all: readonly ArchivedGeneration[]): KvError {
  const left = generation.ranges.at(-1)?.to;
  if (left === undefined)
    return new KvError(
      'NOT_FOUND',
      `generation ${generation.number} has no usable snapshot; the archive holds:${choicesOf(all)}`,
    );
  const flags = `${all.length > 1 ? `${flagOf(generation, all)} ` : ''}--revision ${left.revision}`;
  return new KvError(
    'NOT_FOUND',
    `the newest state of ${describeGeneration(generation)} can't be restored: the log after entry ` +
      `${left.index} is missing or damaged. To restore the last recoverable state, as of ` +
      `${new Date(left.timeMs).toISOString()}, use ${flags}`,
  );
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

function notCoveredError(all: readonly ArchivedGeneration[], { timeMs, revision }: RestorePoint): KvError {
  const iso = (atMs: number): string => new Date(atMs).toISOString();
  const show = ({ snapshots, to, fromMs, untilMs }: RestorableRange): string =>
    revision === undefined
      ? `${iso(fromMs)} to ${iso(untilMs)}`
      : `${snapshots[0]!.revision} to ${to.revision}`;
  const ranges = all.flatMap((one) =>
    one.ranges
      .slice(-5)
      .map((range) => (all.length > 1 ? `${show(range)} (${flagOf(one, all)})` : show(range))),
  );
  const requested = revision === undefined ? iso(timeMs!) : `revision ${revision}`;
  return new KvError(
    'NOT_FOUND',
    `the archive cannot restore to ${requested}; restorable ranges: ${ranges.join(', ')}`,
  );
}
