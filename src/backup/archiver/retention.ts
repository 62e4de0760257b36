/**
 * Decides which archive objects may be deleted, and deletes them. A restore marks its snapshot as in use, so
 * that neither it nor any later object is deleted.
 *
 * Invariants:
 * - Every restorable point within the last `keepMs` stays restorable.
 * - So does the latest point of each generation, however old it is, unless a later generation continues it.
 * - Unusable objects do not count as copies, and the records of generations are never deleted.
 * - One extra snapshot and its log are kept, for a restore that began just before they expired.
 * - Objects that a restore has marked as in use are kept.
 * - A marker expires after `READER_MARK_TTL_MS` and is renewed until it is released, so a killed restore does
 *   not block retention for long.
 */

import { KvError } from '../../foundation/errors.ts';
import type { Ports } from '../../foundation/ports.ts';
import {
  type ArchivedSnapshot,
  damageMarkerName,
  isDamageMarker,
  type LogSegment,
  parsePart,
  parseReader,
  parseSegment,
  parseSnapshot,
  readerName,
} from '../archive/archive_format.ts';
import { readArchive } from '../archive/archive_reader.ts';
import { type ArchiveObject, type ArchiveTarget, deleteIfAllowed } from '../archive/archive_target.ts';
import { type ArchivedGeneration, type Coverage, continues, coverageOf } from '../archive/coverage.ts';

/** How long the inputs of a merge are kept, because a running restore may still need them. */
const MERGED_GRACE_MS = 60 * 60_000;
/** How long parts without a manifest are kept. Their snapshot is either still being written or has failed. */
const ABANDONED_PARTS_MS = 24 * 60 * 60_000;

interface RetentionOptions {
  /** How far back the archive must stay restorable. */
  readonly keepMs: number;
  /** Wall-clock time. */
  readonly nowMs: number;
}

/** Returns the names of the deletable objects in deletion order. A snapshot's manifest precedes its parts. */
export function removableObjects(
  objects: readonly ArchiveObject[],
  options: RetentionOptions,
  { generations, damaged }: Coverage = coverageOf(objects),
): string[] {
  const readers = objects.flatMap(({ name, modifiedMs }) =>
    options.nowMs - modifiedMs > READER_MARK_TTL_MS ? [] : (parseReader(name) ?? []),
  );
  const cutoffs = new Map(
    generations.map((one) => {
      const inUse = readers.flatMap(({ generation, index }) => (generation === one.name ? index : []));
      return [one.name, Math.min(retentionCutoff(one, generations, options), ...inUse)];
    }),
  );
  const isBefore = (generation: string, index: number): boolean => index <= (cutoffs.get(generation) ?? -1);
  const removable: string[] = [];
  const segments: { readonly segment: LogSegment; readonly object: ArchiveObject }[] = [];
  const snapshots = new Set<string>();
  for (const object of objects) {
    const segment = parseSegment(object.name);
    const snapshot = parseSnapshot(object.name);
    if (segment !== undefined) {
      if (isBefore(segment.generation, segment.last)) removable.push(object.name);
      else if (!damaged.includes(object.name)) segments.push({ segment, object });
    } else if (snapshot !== undefined) {
      if (isBefore(snapshot.generation, snapshot.index + 1)) removable.push(object.name);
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
  const gone = new Set(removable);
  const markers = new Set(objects.filter(({ name }) => !gone.has(name)).map(damageMarkerName));
  for (const { name } of objects) if (isDamageMarker(name) && !markers.has(name)) removable.push(name);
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

/** Returns the index of the generation's oldest snapshot to keep, or -1 to keep everything. */
function retentionCutoff(
  generation: ArchivedGeneration,
  generations: readonly ArchivedGeneration[],
  { keepMs, nowMs }: RetentionOptions,
): number {
  const sinceMs = nowMs - keepMs;
  const isReplaced = generations.some(
    (later) =>
      later.number > generation.number &&
      continues(later, generation) &&
      // As within a generation, one snapshot more than necessary is kept.
      (later.ranges.flatMap(({ snapshots }) => snapshots)[1]?.timeMs ?? nowMs) <= sinceMs &&
      later.beganMs <= sinceMs,
  );
  if (isReplaced && generation.end.timeMs < sinceMs) return Number.POSITIVE_INFINITY;
  const snapshots = generation.ranges.flatMap((range) => range.snapshots);
  // Find the last snapshot that covers the whole window. Search from the oldest, because the clock may have
  // gone back between snapshots.
  const firstInWindow = snapshots.findIndex(({ timeMs }) => timeMs > sinceMs);
  const needed = (firstInWindow < 0 ? snapshots.length : firstInWindow) - 1;
  return snapshots[needed - 1]?.index ?? -1;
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

/** Returns the names of the deleted objects. With `dryRun`, returns them without deleting. */
export async function pruneArchive(
  target: ArchiveTarget,
  options: RetentionOptions & { readonly dryRun?: boolean },
  signal?: AbortSignal,
): Promise<string[]> {
  const { objects, coverage } = await readArchive(target, '');
  const removable = removableObjects(objects, options, coverage);
  if (options.dryRun === true) return removable;
  const removed: string[] = [];
  for (const name of removable) {
    if (signal?.aborted === true) break;
    await target.delete(name);
    removed.push(name);
  }
  return removed;
}

/** The lifetime of a marker, measured from the storage system's modification time. */
export const READER_MARK_TTL_MS = 60 * 60_000;
const RENEW_MS = READER_MARK_TTL_MS / 6;

/**
 * Writes a marker and returns a function that releases it. Call this before reading the first object. With
 * read-only access or a full disk no marker is written, and the restore relies on the extra snapshot that
 * retention keeps.
 */
export async function markReading(
  target: ArchiveTarget,
  snapshot: ArchivedSnapshot,
  ports: Ports,
): Promise<() => Promise<void>> {
  const name = readerName(snapshot, Buffer.from(ports.random.bytes(8)).toString('hex'));
  const write = (): Promise<void> => target.put(name, Buffer.from('reading\n'));
  try {
    await write();
  } catch (error) {
    if (error instanceof KvError && ['PERMISSION_DENIED', 'NO_SPACE'].includes(error.code))
      return async () => undefined;
    throw error;
  }
  // Ignore a failed renewal: several more follow before the marker expires.
  const timer = ports.timers.every(RENEW_MS, () => void write().catch(() => undefined));
  return async () => {
    timer.cancel();
    await deleteIfAllowed(target, name);
  };
}
