/**
 * Which objects of an archive may go. Pure.
 *
 * Invariants: every moment of the last `keepMs` that could be restored can still be restored, and so can the newest one, however old it is; one snapshot more is kept than that takes, with its log: who began
 * to read what was needed a moment ago finds it; nothing goes that a restore reads.
 */
import {
  type ArchivedSnapshot,
  type LogSegment,
  parseGeneration,
  parsePart,
  parseReader,
  parseSegment,
  parseSnapshot,
} from '../archive/archive_format.ts';
import type { ArchiveObject } from '../archive/archive_target.ts';
import { coverageOf } from '../archive/coverage.ts';
import { MARK_MS } from '../archive/reading_mark.ts';

/** Segments stay for so long beside the larger one that they were merged into: a restore may have planned with them. */
const MERGED_MS = 60 * 60_000;
/** Parts without a snapshot are those of one being written, or of one that failed. */
const ABANDONED_PARTS_MS = 24 * 60 * 60_000;

export interface RetentionOptions {
  /** Moments since then stay. */
  readonly keepMs: number;
  /** Wall clock. */
  readonly nowMs: number;
}

/** Where the archive has to begin: nothing before this entry of this generation is needed. */
interface Start {
  readonly generationNumber: number;
  readonly index: number;
}

/** Names of what may go, in the order in which it is to be deleted: a snapshot before its parts. */
export function removableObjects(objects: readonly ArchiveObject[], options: RetentionOptions): string[] {
  const start = startOf(objects, options);
  const removable: string[] = [];
  const segments: { readonly segment: LogSegment; readonly object: ArchiveObject }[] = [];
  const snapshots = new Set<string>();
  for (const object of objects) {
    const segment = parseSegment(object.name);
    const snapshot = parseSnapshot(object.name);
    if (segment !== undefined) {
      if (isBefore(segment.generation, segment.last, start)) removable.push(object.name);
      else segments.push({ segment, object });
    } else if (snapshot !== undefined) {
      if (isBefore(snapshot.generation, snapshot.index + 1, start)) removable.push(object.name);
      else snapshots.add(placeOf(snapshot));
    } else if (parseReader(object.name) !== undefined && options.nowMs - object.modifiedMs > MARK_MS)
      removable.push(object.name);
  }
  removable.push(...mergedSegments(segments, options.nowMs));
  const removed = new Set(removable.map(placeIn));
  for (const { name, modifiedMs } of objects) {
    const part = parsePart(name);
    if (part === undefined || snapshots.has(placeOf(part))) continue;
    if (removed.has(placeOf(part)) || options.nowMs - modifiedMs > ABANDONED_PARTS_MS) removable.push(name);
  }
  return removable;
}

const placeOf = ({
  generation,
  index,
  leaseTerm,
}: Pick<ArchivedSnapshot, 'generation' | 'index' | 'leaseTerm'>): string =>
  `${generation} ${index} ${leaseTerm}`;

function placeIn(name: string): string {
  const snapshot = parseSnapshot(name);
  return snapshot === undefined ? '' : placeOf(snapshot);
}

/** Whether all up to `index` comes before the start. */
function isBefore(generation: string, index: number, start: Start | undefined): boolean {
  const number = parseGeneration(generation)?.number;
  if (start === undefined || number === undefined) return false;
  return number < start.generationNumber || (number === start.generationNumber && index <= start.index);
}

function startOf(objects: readonly ArchiveObject[], { keepMs, nowMs }: RetentionOptions): Start | undefined {
  const { stretches } = coverageOf(objects.map(({ name }) => name));
  const newest = stretches.at(-1);
  if (newest === undefined) return undefined;
  const snapshots = stretches.flatMap((stretch) => stretch.snapshots);
  // Where the archive has ended long ago, its end counts as now.
  const sinceMs = Math.min(nowMs - keepMs, newest.to.timeMs);
  // The last of those from which all that follows can be reached; clocks may have gone back between two.
  const laterMs = snapshots.findIndex(({ timeMs }) => timeMs > sinceMs);
  const needed = (laterMs < 0 ? snapshots.length : laterMs) - 1;
  const read = objects.flatMap(({ name, modifiedMs }) => {
    const mark = nowMs - modifiedMs > MARK_MS ? undefined : parseReader(name);
    const at = snapshots.findIndex(
      ({ generation, index }) => generation === mark?.generation && index === mark.index,
    );
    return at < 0 ? [] : [at];
  });
  const first = snapshots[Math.min(needed - 1, ...read)];
  if (first === undefined) return undefined;
  return { generationNumber: parseGeneration(first.generation)!.number, index: first.index };
}

/** Those whose entries are all in a larger one that was written a while ago. */
function mergedSegments(
  segments: readonly { readonly segment: LogSegment; readonly object: ArchiveObject }[],
  nowMs: number,
): string[] {
  const settled = segments.filter(({ object }) => nowMs - object.modifiedMs > MERGED_MS);
  const sorted = settled.sort(({ segment: one }, { segment: other }) => {
    if (one.generation !== other.generation) return one.generation < other.generation ? -1 : 1;
    return one.first - other.first || other.last - one.last || other.leaseTerm - one.leaseTerm;
  });
  let widest: LogSegment | undefined;
  const removable: string[] = [];
  for (const { segment, object } of sorted) {
    if (widest?.generation === segment.generation && segment.last <= widest.last) removable.push(object.name);
    else widest = segment;
  }
  return removable;
}
