/**
 * Decides which archive objects may be deleted. Does no I/O.
 *
 * Invariants:
 * - Every restorable point within the last `keepMs` stays restorable. So does the latest point, however old
 *   it is.
 * - One extra snapshot and its log are kept, for a restore that began just before they expired.
 * - Objects that a restore has marked as in use are kept.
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
import { READER_MARK_TTL_MS } from '../archive/reading_mark.ts';

/** How long the inputs of a merge are kept, because a running restore may still need them. */
const MERGED_GRACE_MS = 60 * 60_000;
/** How long parts without a manifest are kept. Their snapshot is either still being written or has failed. */
const ABANDONED_PARTS_MS = 24 * 60 * 60_000;

export interface RetentionOptions {
  /** How far back the archive must stay restorable. */
  readonly keepMs: number;
  /** Wall-clock time. */
  readonly nowMs: number;
}

/** The retention cutoff: nothing before this generation and index is needed. */
interface RetentionCutoff {
  readonly generationNumber: number;
  readonly index: number;
}

/** Returns the names of the deletable objects in deletion order. A snapshot's manifest precedes its parts. */
export function removableObjects(objects: readonly ArchiveObject[], options: RetentionOptions): string[] {
  const cutoff = retentionCutoff(objects, options);
  const removable: string[] = [];
  const segments: { readonly segment: LogSegment; readonly object: ArchiveObject }[] = [];
  const snapshots = new Set<string>();
  for (const object of objects) {
    const segment = parseSegment(object.name);
    const snapshot = parseSnapshot(object.name);
    if (segment !== undefined) {
      if (isBefore(segment.generation, segment.last, cutoff)) removable.push(object.name);
      else segments.push({ segment, object });
    } else if (snapshot !== undefined) {
      if (isBefore(snapshot.generation, snapshot.index + 1, cutoff)) removable.push(object.name);
      else snapshots.add(snapshotKey(snapshot));
    } else if (
      parseReader(object.name) !== undefined &&
      options.nowMs - object.modifiedMs > READER_MARK_TTL_MS
    )
      removable.push(object.name);
  }
  for (const merged of supersededSegments(segments, options.nowMs)) removable.push(merged);
  const removed = new Set(removable.map(snapshotKeyOfName));
  for (const { name, modifiedMs } of objects) {
    const part = parsePart(name);
    if (part === undefined || snapshots.has(snapshotKey(part))) continue;
    if (removed.has(snapshotKey(part)) || options.nowMs - modifiedMs > ABANDONED_PARTS_MS)
      removable.push(name);
  }
  return removable;
}

const snapshotKey = ({
  generation,
  index,
  leaseTerm,
}: Pick<ArchivedSnapshot, 'generation' | 'index' | 'leaseTerm'>): string =>
  `${generation} ${index} ${leaseTerm}`;

function snapshotKeyOfName(name: string): string {
  const snapshot = parseSnapshot(name);
  return snapshot === undefined ? '' : snapshotKey(snapshot);
}

/** Returns whether `index` lies at or before the retention cutoff. */
function isBefore(generation: string, index: number, cutoff: RetentionCutoff | undefined): boolean {
  const number = parseGeneration(generation)?.number;
  if (cutoff === undefined || number === undefined) return false;
  return number < cutoff.generationNumber || (number === cutoff.generationNumber && index <= cutoff.index);
}

function retentionCutoff(
  objects: readonly ArchiveObject[],
  { keepMs, nowMs }: RetentionOptions,
): RetentionCutoff | undefined {
  const { stretches } = coverageOf(objects.map(({ name }) => name));
  const newest = stretches.at(-1);
  if (newest === undefined) return undefined;
  const snapshots = stretches.flatMap((stretch) => stretch.snapshots);
  // If the archive ends before the retention window, keep its last point restorable.
  const sinceMs = Math.min(nowMs - keepMs, newest.to.timeMs);
  // Find the last snapshot that covers the whole window. Search from the oldest, because the clock may have
  // gone back between snapshots.
  const firstInWindow = snapshots.findIndex(({ timeMs }) => timeMs > sinceMs);
  const needed = (firstInWindow < 0 ? snapshots.length : firstInWindow) - 1;
  const inUse = objects.flatMap(({ name, modifiedMs }) => {
    const mark = nowMs - modifiedMs > READER_MARK_TTL_MS ? undefined : parseReader(name);
    const at = snapshots.findIndex(
      ({ generation, index }) => generation === mark?.generation && index === mark.index,
    );
    return at < 0 ? [] : [at];
  });
  const first = snapshots[Math.min(needed - 1, ...inUse)];
  if (first === undefined) return undefined;
  return { generationNumber: parseGeneration(first.generation)!.number, index: first.index };
}

/** Returns the segments that are fully contained in a larger segment older than `MERGED_GRACE_MS`. */
function supersededSegments(
  segments: readonly { readonly segment: LogSegment; readonly object: ArchiveObject }[],
  nowMs: number,
): string[] {
  const settled = segments.filter(({ object }) => nowMs - object.modifiedMs > MERGED_GRACE_MS);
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
