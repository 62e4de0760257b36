/**
 * Writes the log segments of one generation and merges runs of small ones. Tracks the segments in memory to
 * avoid listings.
 */
import type { Entry } from '../../raft/types.ts';
import {
  damagedObject,
  type LogSegment,
  logFolder,
  parseSegment,
  segmentName,
} from '../archive/archive_format.ts';
import { ArchiveReader } from '../archive/archive_reader.ts';
import type { ArchiveTarget } from '../archive/archive_target.ts';
import { KIND_LOG, type SealOptions, sealObject } from '../archive/sealed_object.ts';
import { encodeSegment, type SegmentContent } from '../archive/segment_codec.ts';
import { type SizedSegment, segmentsToMerge } from './merge_plan.ts';

export class ArchivedLog {
  readonly #target: ArchiveTarget;
  readonly #seal: SealOptions;
  readonly #reader: ArchiveReader;
  /** Sorted by `first`. Excludes segments that were merged into larger ones. */
  #segments: SizedSegment[] = [];

  constructor(target: ArchiveTarget, seal: SealOptions) {
    this.#target = target;
    this.#seal = seal;
    this.#reader = new ArchiveReader(target, seal.key);
  }

  /** Loads the list of a generation's segments from the target. */
  async load(generation: string): Promise<void> {
    const found: SizedSegment[] = [];
    for await (const { name, sizeBytes } of this.#target.list(logFolder(generation))) {
      const segment = parseSegment(name);
      if (segment !== undefined) found.push({ segment, sizeBytes });
    }
    found.sort(
      (one, other) => one.segment.first - other.segment.first || other.segment.last - one.segment.last,
    );
    this.#segments = [];
    for (const one of found)
      if (one.segment.last > (this.#segments.at(-1)?.segment.last ?? 0)) this.#segments.push(one);
  }

  async write(segment: LogSegment, content: SegmentContent): Promise<void> {
    const name = segmentName(segment);
    const bytes = await sealObject(name, KIND_LOG, encodeSegment(content), this.#seal);
    await this.#target.put(name, bytes);
    this.#segments.push({ segment, sizeBytes: bytes.length });
  }

  /**
   * Merges one run of small segments, which retention deletes later. Returns false if there is nothing to
   * merge.
   */
  async merge(leaseTerm: number): Promise<boolean> {
    const run = segmentsToMerge(this.#segments);
    const [first, last] = [run?.[0]?.segment, run?.at(-1)?.segment];
    if (run === undefined || first === undefined || last === undefined) return false;
    const entries: Entry[] = [];
    let previousTerm = 0;
    for (const { segment } of run) {
      const content = await this.#reader.segment(segment);
      if (segment === first) previousTerm = content.previousTerm;
      else if (content.previousTerm !== 0 && content.previousTerm !== entries.at(-1)?.term)
        throw damagedObject(segmentName(segment), 'its entries do not follow those before it');
      for (const entry of content.entries) entries.push(entry);
    }
    const revision = run.reduce((highest, { segment }) => Math.max(highest, segment.revision), 0);
    const merged: LogSegment = { ...first, last: last.last, revision, toMs: last.toMs, leaseTerm };
    const name = segmentName(merged);
    const bytes = await sealObject(name, KIND_LOG, encodeSegment({ previousTerm, entries }), this.#seal);
    await this.#target.put(name, bytes);
    // Read the merged segment back to verify it, because retention deletes its inputs based only on its name.
    await this.#reader.segment(merged);
    const at = this.#segments.indexOf(run[0]!);
    // Another generation may have begun meanwhile.
    if (at >= 0) this.#segments.splice(at, run.length, { segment: merged, sizeBytes: bytes.length });
    return true;
  }
}
