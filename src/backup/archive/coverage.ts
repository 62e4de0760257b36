/**
 * Computes an archive's restorable ranges, and the gaps between them, from its object names. Does no I/O.
 *
 * A range consists of a snapshot and the contiguous log after it. Any point from the snapshot to the end of
 * that log can be restored.
 *
 * Invariant: the result never depends on object contents. Log segments may overlap, because a merged segment
 * coexists with its inputs for a while.
 */
import {
  type ArchivedSnapshot,
  type Generation,
  type LogSegment,
  parseGeneration,
  parseSegment,
  parseSnapshot,
} from './archive_format.ts';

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
  readonly to: ArchivePoint;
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
}

/** @param names The names of all objects under `generations/`. Other names are ignored. */
export function coverageOf(names: Iterable<string>): Coverage {
  const segments = new Map<string, LogSegment[]>();
  const snapshots = new Map<string, ArchivedSnapshot[]>();
  for (const name of names) {
    const segment = parseSegment(name);
    if (segment !== undefined) addTo(segments, segment);
    const snapshot = segment === undefined ? parseSnapshot(name) : undefined;
    if (snapshot !== undefined) addTo(snapshots, snapshot);
  }
  const generations = [...snapshots.keys()].flatMap((name) => parseGeneration(name) ?? []);
  generations.sort((one, other) => one.number - other.number || (one.name < other.name ? -1 : 1));
  const stretches: RestorableRange[] = [];
  const gaps: Gap[] = [];
  for (const generation of generations) {
    const found = restorableRanges(
      generation,
      snapshots.get(generation.name)!,
      segments.get(generation.name) ?? [],
    );
    for (const [at, stretch] of found.entries()) {
      const previous = found[at - 1];
      if (previous !== undefined)
        gaps.push({ generation, after: previous.to, before: pointOf(stretch.snapshots[0]!) });
    }
    for (const range of found) stretches.push(range);
  }
  return { stretches, gaps };
}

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
  for (let at = 0; at < segments.length; ) {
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

function restorableRanges(
  generation: Generation,
  snapshots: ArchivedSnapshot[],
  segments: LogSegment[],
): RestorableRange[] {
  snapshots.sort((one, other) => one.index - other.index);
  segments.sort((one, other) => one.first - other.first);
  const stretches: RestorableRange[] = [];
  for (let at = 0; at < snapshots.length; ) {
    const start = snapshots[at]!;
    const log = contiguousSegments(segments, start.index);
    const lastIndex = log.at(-1)?.last ?? start.index;
    const within: ArchivedSnapshot[] = [];
    while (at < snapshots.length && snapshots[at]!.index <= lastIndex) within.push(snapshots[at++]!);
    stretches.push({ generation, snapshots: within, segments: log, to: endOf(within, log) });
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

function addTo<T extends { readonly generation: string }>(lists: Map<string, T[]>, item: T): void {
  const list = lists.get(item.generation);
  if (list === undefined) lists.set(item.generation, [item]);
  else list.push(item);
}
