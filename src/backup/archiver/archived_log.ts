/**
 * Writes the log segments of a generation. Merges runs of small ones, because restoring from thousands of
 * small objects is slow.
 *
 * Merging is size-tiered, so each entry is rewritten only a few times, however slowly the log grows.
 */
import type { Entry } from '../../raft/types.ts';
import { damagedObject, type LogSegment, segmentName } from '../archive/archive_format.ts';
import { ArchiveReader } from '../archive/archive_reader.ts';
import type { ArchiveTarget } from '../archive/archive_target.ts';
import { KIND_LOG, type SealOptions, sealObject } from '../archive/sealed_object.ts';
import { encodeSegment, type SegmentContent } from '../archive/segment_codec.ts';

export interface LogWriterOptions {
  readonly target: ArchiveTarget;
  readonly seal: SealOptions;
  readonly leaseTerm: number;
}

/** Returns the size of the object. */
export async function writeSegment(
  { target, seal }: LogWriterOptions,
  segment: LogSegment,
  content: SegmentContent,
): Promise<number> {
  const name = segmentName(segment);
  const bytes = await sealObject(name, KIND_LOG, encodeSegment(content), seal);
  await target.put(name, bytes);
  return bytes.length;
}

/**
 * Merges one run of small segments, which retention deletes later. Returns the list with the merged segment
 * in place of the run, or undefined if there is nothing to merge.
 * @param segments Sorted by `first`, excluding segments that were already merged.
 */
export async function mergeSegments(
  options: LogWriterOptions,
  segments: readonly SizedSegment[],
): Promise<SizedSegment[] | undefined> {
  const { target, seal, leaseTerm } = options;
  const run = segmentsToMerge(segments);
  const [first, last] = [run?.[0]?.segment, run?.at(-1)?.segment];
  if (run === undefined || first === undefined || last === undefined) return undefined;
  const reader = new ArchiveReader(target, seal.key);
  const entries: Entry[] = [];
  let previousTerm = 0;
  for (const { segment } of run) {
    const content = await reader.segment(segment);
    if (segment === first) previousTerm = content.previousTerm;
    else if (content.previousTerm !== 0 && content.previousTerm !== entries.at(-1)?.term)
      throw damagedObject(segmentName(segment), 'its entries do not follow those before it');
    for (const entry of content.entries) entries.push(entry);
  }
  const revision = run.reduce((highest, { segment }) => Math.max(highest, segment.revision), 0);
  const merged: LogSegment = { ...first, last: last.last, revision, toMs: last.toMs, leaseTerm };
  const sizeBytes = await writeSegment(options, merged, { previousTerm, entries });
  // Read the merged segment back to verify it, because retention deletes its inputs based only on its name.
  await reader.segment(merged);
  return segments.toSpliced(segments.indexOf(run[0]!), run.length, { segment: merged, sizeBytes });
}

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
