/**
 * Selects small log segments to merge, because restoring from thousands of small objects is slow. Does no
 * I/O.
 *
 * Merging is size-tiered, so each entry is rewritten only a few times, however slowly the log grows.
 */
import type { LogSegment } from '../archive/archive_format.ts';

export interface SizedSegment {
  readonly segment: LogSegment;
  readonly sizeBytes: number;
}

const KIB = 1024;
const MIB = 1024 * KIB;
/** The upper bounds of the size classes. Larger segments are never merged. */
const SIZE_CLASSES = [64 * KIB, MIB, 16 * MIB] as const;
const MIN_SEGMENTS = 16;
const MAX_MERGED_BYTES = 32 * MIB;

const sizeClassOf = (sizeBytes: number): number => SIZE_CLASSES.filter((limit) => sizeBytes > limit).length;

/**
 * Returns one run of adjacent segments, or undefined if none is worth merging.
 * @param segments Sorted by `first`, excluding segments that were already merged.
 */
export function segmentsToMerge(segments: readonly SizedSegment[]): readonly SizedSegment[] | undefined {
  for (let targetClass = 0; targetClass < SIZE_CLASSES.length; targetClass++) {
    let run: SizedSegment[] = [];
    let bytes = 0;
    let countInClass = 0;
    for (const next of segments) {
      const previous = run.at(-1)?.segment;
      const follows = previous === undefined || previous.last + 1 === next.segment.first;
      const sizeClass = sizeClassOf(next.sizeBytes);
      if (!follows || sizeClass > targetClass || bytes + next.sizeBytes > MAX_MERGED_BYTES) {
        run = [];
        bytes = countInClass = 0;
      }
      if (sizeClass > targetClass) continue;
      run.push(next);
      bytes += next.sizeBytes;
      if (sizeClass === targetClass) countInClass++;
      if (countInClass >= MIN_SEGMENTS || (bytes >= MAX_MERGED_BYTES / 2 && run.length > 1)) return run;
    }
  }
  return undefined;
}
