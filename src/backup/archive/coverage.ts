/**
 * From the names in an archive to the moments that can be restored, and the gaps between them. Pure.
 *
 * A stretch is a snapshot and the unbroken log after it: every moment from the one to the end of the other can be restored.
 *
 * Invariant: what is promised here needs no look into the objects; log segments may overlap, since merged ones lie beside those that they were made of for a while.
 */
import {
  type ArchivedSnapshot,
  type Generation,
  type LogSegment,
  parseGeneration,
  parseSegment,
  parseSnapshot,
} from './archive_format.ts';

/** A state of the store: after the log entry `index`. */
export interface ArchivePoint {
  readonly index: number;
  /** At least this one: the archive does not know the revision after every entry. */
  readonly revision: number;
  readonly timeMs: number;
}

export interface Stretch {
  readonly generation: Generation;
  /** By index; the first is where the stretch begins. At least one. */
  readonly snapshots: readonly ArchivedSnapshot[];
  /** As few as it takes to have every entry after the first snapshot; they may overlap. */
  readonly segments: readonly LogSegment[];
  readonly to: ArchivePoint;
}

/** Moments of one generation that can't be restored, although some before and after them can. */
export interface Gap {
  readonly generation: Generation;
  readonly after: ArchivePoint;
  readonly before: ArchivePoint;
}

export interface Coverage {
  /** In order: by generation, then by index. */
  readonly stretches: readonly Stretch[];
  readonly gaps: readonly Gap[];
}

/** @param names of all objects below `generations/`; others are passed over */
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
  const stretches: Stretch[] = [];
  const gaps: Gap[] = [];
  for (const generation of generations) {
    const found = stretchesOf(
      generation,
      snapshots.get(generation.name)!,
      segments.get(generation.name) ?? [],
    );
    for (const [at, stretch] of found.entries()) {
      const previous = found[at - 1];
      if (previous !== undefined)
        gaps.push({ generation, after: previous.to, before: pointOf(stretch.snapshots[0]!) });
    }
    stretches.push(...found);
  }
  return { stretches, gaps };
}

export const pointOf = ({ index, revision, timeMs }: ArchivedSnapshot): ArchivePoint => ({
  index,
  revision,
  timeMs,
});

/** As few segments as have every entry after `index`, as far as the log is unbroken. REQUIRES: sorted by `first`. */
export function unbrokenLog(segments: readonly LogSegment[], index: number): LogSegment[] {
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

function stretchesOf(
  generation: Generation,
  snapshots: ArchivedSnapshot[],
  segments: LogSegment[],
): Stretch[] {
  snapshots.sort((one, other) => one.index - other.index);
  segments.sort((one, other) => one.first - other.first);
  const stretches: Stretch[] = [];
  for (let at = 0; at < snapshots.length; ) {
    const start = snapshots[at]!;
    const log = unbrokenLog(segments, start.index);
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
