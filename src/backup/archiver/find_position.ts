/** Finds the end of an archive, where a restarted archiver resumes. */
import {
  type ArchivedSnapshot,
  GENERATIONS,
  type LogSegment,
  parseGeneration,
  parseSegment,
  parseSnapshot,
} from '../archive/archive_format.ts';
import { ArchiveReader } from '../archive/archive_reader.ts';
import type { ArchiveTarget } from '../archive/archive_target.ts';
import type { EncryptionKey } from '../archive/encryption_key.ts';
import type { LogPosition } from './log_tail.ts';

export interface FoundPosition {
  /** The number of the newest generation. */
  readonly newestNumber: number;
  readonly position: LogPosition;
  /**
   * The newest snapshot, if the log is contiguous from it to `position`. If undefined, a new snapshot is due.
   */
  readonly snapshot: { readonly index: number; readonly writtenMs: number } | undefined;
}

/**
 * Returns undefined if the archive is empty.
 * @throws KvError CORRUPT or CONFIG_INVALID if the last object cannot be opened
 */
export async function findPosition(
  target: ArchiveTarget,
  key: EncryptionKey | undefined,
): Promise<FoundPosition | undefined> {
  const segments: LogSegment[] = [];
  const snapshots: (ArchivedSnapshot & { readonly writtenMs: number })[] = [];
  for await (const { name, modifiedMs } of target.list(GENERATIONS)) {
    const segment = parseSegment(name);
    const snapshot = parseSnapshot(name);
    if (segment !== undefined) segments.push(segment);
    if (snapshot !== undefined) snapshots.push({ ...snapshot, writtenMs: modifiedMs });
  }
  const generations = [...segments, ...snapshots].flatMap((item) => parseGeneration(item.generation) ?? []);
  const newest = generations.reduce<(typeof generations)[number] | undefined>(
    (best, item) => (best === undefined || item.number > best.number ? item : best),
    undefined,
  );
  if (newest === undefined) return undefined;
  const newestSegments = segments.filter(({ generation }) => generation === newest.name);
  const last = newestSegments.reduce<LogSegment | undefined>(
    (best, item) => (best === undefined || item.last > best.last ? item : best),
    undefined,
  );
  const snapshot = snapshots
    .filter(({ generation }) => generation === newest.name)
    .reduce<(typeof snapshots)[number] | undefined>(
      (best, item) => (best === undefined || item.index > best.index ? item : best),
      undefined,
    );
  const origin = { generation: newest.name, clusterId: newest.clusterId };
  const reader = new ArchiveReader(target, key);
  if (last !== undefined && last.last >= (snapshot?.index ?? 0)) {
    const { entries } = await reader.segment(last);
    const { last: index, revision, toMs: timeMs } = last;
    const isContiguous = snapshot !== undefined && coversRange(newestSegments, snapshot.index, index);
    return {
      newestNumber: newest.number,
      position: { ...origin, index, term: entries.at(-1)?.term ?? 0, revision, timeMs },
      snapshot: isContiguous ? snapshot : undefined,
    };
  }
  const { index, revision, timeMs } = snapshot!;
  const { term } = await reader.parts(snapshot!);
  return { newestNumber: newest.number, position: { ...origin, index, term, revision, timeMs }, snapshot };
}

/** Returns whether the segments cover the entries (from, to] without a gap. */
function coversRange(segments: readonly LogSegment[], from: number, to: number): boolean {
  let reached = from;
  for (const { first, last } of [...segments].sort((item, other) => item.first - other.first))
    if (first <= reached + 1 && last > reached) reached = last;
  return reached >= to;
}
