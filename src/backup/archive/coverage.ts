/**
 * Computes an archive's restorable ranges and the gaps between them from its object names, and decides which
 * generations belong together. Does no I/O.
 *
 * A range consists of a snapshot and the contiguous log after it. Any point from the snapshot to the end of
 * that log can be restored.
 *
 * Invariants:
 * - The result never depends on the contents of segments and snapshots. Segments may overlap, because a
 *   merged segment coexists with its inputs for a while.
 * - A generation covers no time before it began, however old the last write in its first snapshot is.
 * - An unusable object covers nothing, but still shows how far its generation reached.
 * - Generations are related only on evidence: they share a marked term, or one was restored or recovered from
 *   the other. An equal cluster id is no evidence, because it can follow from flags.
 */
import { EMPTY_LINEAGE, type Lineage, sharesPast } from '../../wire/messages/lineage.ts';
import {
  type ArchivedSnapshot,
  damageMarkerName,
  GENERATIONS,
  type Generation,
  generationOfName,
  LEASES,
  type LogSegment,
  parseGeneration,
  parseSegment,
  parseSnapshot,
  partsFolder,
} from './archive_format.ts';
import type { ArchiveStatus } from './archive_lease.ts';
import type { ArchiveObject } from './archive_target.ts';
import type { GenerationRecord } from './generation_record.ts';

/** The state of the store after applying log entry `index`. */
export interface ArchivePoint {
  readonly index: number;
  /** A lower bound, because the archive does not record the revision after every entry. */
  readonly revision: number;
  readonly timeMs: number;
}

export interface RestorableRange {
  readonly generation: Generation;
  /** Sorted by index and never empty. The range starts at the first snapshot. */
  readonly snapshots: readonly ArchivedSnapshot[];
  /** The fewest segments that cover every entry after the first snapshot. They may overlap. */
  readonly segments: readonly LogSegment[];
  /** The last entry. */
  readonly to: ArchivePoint;
  /** The restorable times. An idle store can be restored to a time after its last entry. */
  readonly fromMs: number;
  readonly untilMs: number;
}

export interface ArchivedGeneration extends Generation {
  readonly lineage: Lineage;
  readonly beganMs: number;
  /** The lowest revision in any name, or infinity. */
  readonly firstRevision: number;
  /** The furthest point in any name, with the time of the last write. */
  readonly lastObject: ArchivePoint;
  /** The furthest point that was ever archived. It lies after the last range if objects are lost. */
  readonly end: ArchivePoint;
  readonly ranges: readonly RestorableRange[];
  /** All usable segments, sorted by `first`. */
  readonly segments: readonly LogSegment[];
  /** True if only the record is left of a generation that has ended, and retention explains that. */
  readonly isPruned: boolean;
}

/** An unrestorable interval between two restorable ranges of one generation. */
export interface Gap {
  readonly generation: Generation;
  readonly after: ArchivePoint;
  readonly before: ArchivePoint;
}

export interface Coverage {
  /** Sorted by generation, then by index. */
  readonly stretches: readonly RestorableRange[];
  readonly gaps: readonly Gap[];
  /** Oldest first. */
  readonly generations: readonly ArchivedGeneration[];
  /** The segments and snapshots that are left out as unusable. */
  readonly damaged: readonly string[];
}

export interface Evidence {
  readonly status?: ArchiveStatus | undefined;
  readonly records?: ReadonlyMap<string, readonly GenerationRecord[]>;
  /** Names of objects to leave out, besides those with a damage marker. */
  readonly unusable?: ReadonlySet<string>;
}

/** @param objects Objects outside `generations/` are ignored. */
export function coverageOf(objects: readonly ArchiveObject[], evidence: Evidence = {}): Coverage {
  const names = new Set(objects.map(({ name }) => name));
  const damaged = new Set(evidence.unusable);
  const folders = new Map<string, ArchiveObject[]>();
  const leased = parseGeneration(evidence.status?.progress?.generation ?? '');
  if (leased !== undefined) folders.set(leased.name, []);
  for (const object of objects) {
    const folder = generationOfName(object.name)?.name;
    if (folder === undefined) continue;
    if (!folders.has(folder)) folders.set(folder, []);
    folders.get(folder)!.push(object);
    if (names.has(damageMarkerName(object))) damaged.add(object.name);
  }
  const found: ArchivedGeneration[] = [];
  for (const name of [...folders.keys()].sort())
    found.push(examine(parseGeneration(name)!, folders.get(name)!, damaged, evidence, found));
  const generations = found.map((one) => ({ ...one, isPruned: one.isPruned && mayBeEmpty(one, found) }));
  const gaps = generations.flatMap(({ ranges }) =>
    ranges.slice(1).map(({ generation, snapshots }, at) => ({
      generation,
      after: ranges[at]!.to,
      before: pointOf(snapshots[0]!),
    })),
  );
  return { stretches: generations.flatMap(({ ranges }) => ranges), gaps, generations, damaged: [...damaged] };
}

/** Returns whether `later` was restored or recovered from the last state of `generation`. */
export function continues(later: ArchivedGeneration, generation: ArchivedGeneration): boolean {
  const { index = -1, revision = -1 } = later.lineage.parent ?? {};
  const { end, lineage } = generation;
  const isLastTerm = later.lineage.parent?.mark === lineage.terms.at(-1)?.mark;
  return hasMarkedParent(later, generation) && isLastTerm && index >= end.index && revision >= end.revision;
}

function hasMarkedParent(child: ArchivedGeneration, { lineage }: ArchivedGeneration): boolean {
  return lineage.terms.some(({ mark }) => mark !== '' && mark === child.lineage.parent?.mark);
}

/** Retention empties a generation only if a later one continues it and has two snapshots (retention.ts). */
function mayBeEmpty(generation: ArchivedGeneration, all: readonly ArchivedGeneration[]): boolean {
  const replaces = (later: ArchivedGeneration): boolean =>
    later.number > generation.number &&
    continues(later, generation) &&
    (later.isPruned || later.ranges.flatMap(({ snapshots }) => snapshots).length > 1);
  return generation.end.revision === 0 || all.some(replaces);
}

function examine(
  generation: Generation,
  objects: readonly ArchiveObject[],
  damaged: ReadonlySet<string>,
  { status, records }: Evidence,
  earlier: readonly ArchivedGeneration[],
): ArchivedGeneration {
  const snapshots: ArchivedSnapshot[] = [];
  const segments: LogSegment[] = [];
  const points: ArchivePoint[] = [];
  for (const { name } of objects) {
    const segment = parseSegment(name);
    const snapshot = parseSnapshot(name);
    if (segment !== undefined)
      points.push({ index: segment.last, revision: segment.revision, timeMs: segment.toMs });
    if (snapshot !== undefined) points.push(pointOf(snapshot));
    if (damaged.has(name)) continue;
    if (segment !== undefined) segments.push(segment);
    if (snapshot !== undefined) snapshots.push(snapshot);
  }
  const record = records?.get(generation.name)?.[0];
  const lineage = record?.lineage ?? EMPTY_LINEAGE;
  const progress = status?.progress?.generation === generation.name ? status.progress : undefined;
  const reports = [record?.end, progress].flatMap((end) => (end ? { ...end, timeMs: end.confirmedMs } : []));
  // A write counts as this history's own unless it may be inherited from another.
  const mayInherit = record !== undefined && (generation.number > 1 || lineage.parent !== undefined);
  const inheritedMs = furthest(earlier.map(({ lastObject }) => lastObject)).timeMs;
  const ownTimes = mayInherit
    ? []
    : points.map(({ timeMs }) => timeMs).filter((timeMs) => timeMs > inheritedMs);
  const seenMs = record?.beganMs ?? lowest(objects.map(({ modifiedMs }) => modifiedMs));
  const firstMs = Math.min(seenMs, lowest(ownTimes));
  const beganMs = Number.isFinite(firstMs) ? firstMs : furthest(reports).timeMs;
  const end = furthest([...points, ...reports, { index: 0, revision: 0, timeMs: beganMs }]);
  const ranges = restorableRanges(snapshots, segments).map((range) => {
    const fromMs = Math.max(range.snapshots[0]!.timeMs, beganMs);
    return {
      ...range,
      generation,
      fromMs,
      untilMs: range.to.index >= end.index ? end.timeMs : range.to.timeMs,
    };
  });
  return {
    ...generation,
    lineage,
    beganMs,
    end,
    ranges,
    segments,
    lastObject: furthest(points),
    firstRevision: lowest(points.map(({ revision }) => revision).filter((revision) => revision > 0)),
    isPruned:
      points.length === 0 && progress === undefined && (record === undefined || record.end !== undefined),
  };
}

const lowest = (values: readonly number[]): number =>
  values.reduce((least, value) => Math.min(least, value), Number.POSITIVE_INFINITY);

const furthest = (points: readonly ArchivePoint[]): ArchivePoint =>
  points.reduce(
    (end, { index, revision, timeMs }) => ({
      index: Math.max(end.index, index),
      revision: Math.max(end.revision, revision),
      timeMs: Math.max(end.timeMs, timeMs),
    }),
    { index: 0, revision: 0, timeMs: 0 },
  );

export const pointOf = ({ index, revision, timeMs }: ArchivedSnapshot): ArchivePoint => ({
  index,
  revision,
  timeMs,
});

/**
 * Returns the fewest segments that cover the entries after `index`, up to the first gap.
 * REQUIRES: `segments` is sorted by `first`.
 */
export function contiguousSegments(segments: readonly LogSegment[], index: number): LogSegment[] {
  const chosen: LogSegment[] = [];
  let last = index;
  for (let at = 0; at < segments.length;) {
    let best: LogSegment | undefined;
    for (; at < segments.length && segments[at]!.first <= last + 1; at++) {
      const segment = segments[at]!;
      if (segment.last > (best?.last ?? last)) best = segment;
    }
    if (best === undefined) break;
    chosen.push(best);
    last = best.last;
  }
  return chosen;
}

type Stretch = Pick<RestorableRange, 'snapshots' | 'segments' | 'to'>;

function restorableRanges(snapshots: ArchivedSnapshot[], segments: LogSegment[]): Stretch[] {
  snapshots.sort((one, other) => one.index - other.index || one.leaseTerm - other.leaseTerm);
  segments.sort((one, other) => one.first - other.first);
  const stretches: Stretch[] = [];
  for (let at = 0; at < snapshots.length;) {
    const start = snapshots[at]!;
    const log = contiguousSegments(segments, start.index);
    const lastIndex = log.at(-1)?.last ?? start.index;
    const within: ArchivedSnapshot[] = [];
    while (at < snapshots.length && snapshots[at]!.index <= lastIndex) within.push(snapshots[at++]!);
    stretches.push({ snapshots: within, segments: log, to: endOf(within, log) });
  }
  return stretches;
}

function endOf(snapshots: readonly ArchivedSnapshot[], log: readonly LogSegment[]): ArchivePoint {
  const newest = snapshots.at(-1)!;
  const last = log.at(-1);
  const revision = log.reduce((highest, segment) => Math.max(highest, segment.revision), newest.revision);
  return {
    index: Math.max(newest.index, last?.last ?? 0),
    revision,
    timeMs: Math.max(newest.timeMs, last?.toMs ?? 0),
  };
}

/** Groups the generations that hold data by relation. Both the groups and their members are oldest first. */
export function historiesOf({ generations }: Coverage): ArchivedGeneration[][] {
  let groups: ArchivedGeneration[][] = [];
  for (const generation of generations) {
    const { lineage } = generation;
    const parents = groups.filter((group) => group.some((other) => descendsFrom(generation, other)));
    const related = groups.filter(
      (group) =>
        // A parent without a mark can fit several histories, which must not be joined through it.
        (parents.length === 1 && parents[0] === group) ||
        group.some((other) => sharesPast(lineage, other.lineage) || hasMarkedParent(other, generation)),
    );
    const joined = [...related.flat(), generation].sort((one, other) => one.number - other.number);
    groups = [...groups.filter((group) => !related.includes(group)), joined];
  }
  // A pruned generation still links its parent to its children.
  return groups.map((group) => group.filter(({ isPruned }) => !isPruned)).filter(({ length }) => length > 0);
}

function descendsFrom(child: ArchivedGeneration, generation: ArchivedGeneration): boolean {
  const { parent } = child.lineage;
  if (parent?.mark !== '') return hasMarkedParent(child, generation);
  const mark = generation.lineage.terms.find(({ term }) => term === parent.term)?.mark ?? '';
  return mark === '' && parent.clusterId === generation.clusterId && parent.index <= generation.end.index;
}

/** Says that a generation cannot be restored, and how to drop it. The lease names the newest one too. */
export function noSnapshotText(generation: ArchivedGeneration, all: readonly ArchivedGeneration[]): string {
  const [objects, parts] = [`${GENERATIONS}${generation.name}/`, partsFolder(generation.name)];
  const remedy =
    generation === all.at(-1)
      ? `stop the archivers and delete ${objects}, ${parts} and ${LEASES}`
      : `delete ${objects} and ${parts}`;
  return `no usable snapshot; if the generation is not needed, ${remedy}`;
}

export function describeGeneration({ number, clusterId, beganMs, end }: ArchivedGeneration): string {
  const [from, to] = [beganMs, end.timeMs].map((timeMs) => new Date(timeMs).toISOString());
  return `generation ${number} (cluster ${clusterId}, ${from} to ${to}, up to revision ${end.revision})`;
}
