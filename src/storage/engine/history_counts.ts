/**
 * Counts the size of MVCC history by revision: the versions that were overwritten or deleted but remain
 * visible to historical reads. Tombstones are left out, because a table's properties show those.
 *
 * Each write reports the size of what it replaces. Each sample (revision, bytes) holds the cumulative
 * superseded bytes. Values between samples are interpolated linearly.
 *
 * The counts also follow the growth of the live data, to report how much deletes have removed from it.
 *
 * Invariants:
 * - Samples are in ascending order, and are thinned out beyond `MAX_SAMPLES`.
 * - History from before the counting began lies below zero, once it is known.
 */
const SAMPLE_INTERVAL_BYTES = 1024 * 1024;
/** The default 1 GiB of recent history must fit without downsampling, which blurs `removableRevision`. */
const MAX_SAMPLES = 2048;
/** Versions superseded exactly at the compact revision are retained if they total at most this size. */
const MAX_BOUNDARY_BYTES = 2 * SAMPLE_INTERVAL_BYTES;
const EARLIER_SPANS = 256;
const SAVED_FIELDS = 6;

/** bytes growthBytes revision flushedRevision flushedBytes uncountedRevision (revision bytes peakBytes)+ */
export type SavedHistory = readonly number[];

export function isSavedHistory({ length }: readonly number[]): boolean {
  return length > SAVED_FIELDS && (length - SAVED_FIELDS) % 3 === 0;
}

interface Sample {
  readonly revision: number;
  readonly bytes: number;
  /** The highest `#growthBytes` from this sample to the next. */
  peakBytes: number;
}

/** The history that a search of the tree has found, by the revision that superseded it. */
export class EarlierHistory {
  /** Sparse. The first holds what is compacted already. */
  readonly spans: { first: number; last: number; bytes: number }[] = [];
  readonly #after: number;
  readonly #width: number;

  constructor(compactRevision: number, revision: number) {
    this.#after = compactRevision;
    this.#width = Math.max(1, (revision - compactRevision) / EARLIER_SPANS);
  }

  add(revision: number, bytes: number): void {
    const at = Math.max(0, Math.ceil((revision - this.#after) / this.#width));
    this.spans[at] ??= { first: revision, last: revision, bytes: 0 };
    const span = this.spans[at];
    span.first = Math.min(span.first, revision);
    span.last = Math.max(span.last, revision);
    span.bytes += bytes;
  }
}

export class HistoryCounts {
  #bytes = 0;
  /** The growth of the live data since the counting began. */
  #growthBytes = 0;
  /** The next sample is recorded when `#bytes` reaches this value. */
  #nextSampleBytes = SAMPLE_INTERVAL_BYTES;
  #sampleIntervalBytes = SAMPLE_INTERVAL_BYTES;
  /** The revision and byte count after the previous entry. */
  #revisionBefore = 0;
  #bytesBefore = 0;
  #samples: Sample[] = [{ revision: 0, bytes: 0, peakBytes: 0 }];
  #compactRevision = 0;
  /** The compact revision that the last flush passed to the tree, and the byte count there. */
  #flushedRevision = 0;
  #flushedBytes = 0;
  #uncountedRevision = 0;

  constructor(saved?: SavedHistory) {
    if (saved === undefined) return;
    let at = 0;
    const next = (): number => saved[at++]!;
    this.#bytes = this.#bytesBefore = next();
    this.#growthBytes = next();
    this.#revisionBefore = next();
    this.#flushedRevision = this.#compactRevision = next();
    this.#flushedBytes = next();
    this.#uncountedRevision = next();
    this.#samples = [];
    while (at < saved.length) this.#samples.push({ revision: next(), bytes: next(), peakBytes: next() });
    this.#nextSampleBytes = this.#samples.at(-1)!.bytes + SAMPLE_INTERVAL_BYTES;
  }

  /** REQUIRES: no entry is half applied. */
  save(): SavedHistory {
    const saved = [this.#bytes, this.#growthBytes, this.#revisionBefore];
    saved.push(this.#flushedRevision, this.#flushedBytes, this.#uncountedRevision);
    for (const { revision, bytes, peakBytes } of this.#samples) saved.push(revision, bytes, peakBytes);
    return saved;
  }

  /** The history up to this revision counts as empty until `addEarlier`. 0 if all is counted. */
  get uncountedRevision(): number {
    return this.#uncountedRevision;
  }

  /** Declares that the history up to `revision` is unknown. REQUIRES: nothing has been counted. */
  startAfter(revision: number): void {
    this.#uncountedRevision = this.#revisionBefore = revision;
    this.#samples = [{ revision, bytes: 0, peakBytes: 0 }];
  }

  /** Adds the uncounted history. Returns the part that the tree, compacted to `treeRevision`, may drop. */
  addEarlier({ spans }: EarlierHistory, treeRevision: number): number {
    this.#uncountedRevision = 0;
    let garbageBytes = 0;
    let keptBytes = 0;
    for (const { first, last, bytes } of Object.values(spans).reverse()) {
      if (last <= treeRevision) {
        garbageBytes += bytes;
        continue;
      }
      if (last < this.#samples[0]!.revision)
        this.#samples.unshift({ revision: last, bytes: -keptBytes, peakBytes: 0 });
      keptBytes += bytes;
      this.#samples.unshift({ revision: first - 1, bytes: -keptBytes, peakBytes: 0 });
    }
    this.#flushedBytes -= keptBytes;
    return garbageBytes;
  }

  /** Records a put of `bytes` over a live version of `replacedBytes`, which is 0 for a new key. */
  put(bytes: number, replacedBytes: number): void {
    this.#bytes += replacedBytes;
    this.#growthBytes += bytes - replacedBytes;
    const last = this.#samples[this.#samples.length - 1]!;
    if (this.#growthBytes > last.peakBytes) last.peakBytes = this.#growthBytes;
  }

  deleted(replacedBytes: number): void {
    this.#bytes += replacedBytes;
    this.#growthBytes -= replacedBytes;
  }

  /** Called after applying a log entry that ended at `revision`, which may be 0 if it wrote nothing. */
  applied(revision: number): void {
    if (revision === 0) return;
    if (this.#bytes >= this.#nextSampleBytes) {
      // Add a sample just before a large entry, so that interpolation does not spread its bytes over earlier
      // revisions.
      if (this.#bytes - this.#bytesBefore >= this.#sampleIntervalBytes / 2)
        this.#addSample(this.#revisionBefore, this.#bytesBefore, this.#samples.at(-1)!.peakBytes);
      this.recordSample(revision);
    }
    this.#revisionBefore = revision;
    this.#bytesBefore = this.#bytes;
  }

  /** Records a sample that attributes all bytes counted so far to revisions up to `revision`. */
  recordSample(revision: number): void {
    this.#addSample(revision, this.#bytes, this.#growthBytes);
    this.#nextSampleBytes = this.#bytes + this.#sampleIntervalBytes;
  }

  #addSample(revision: number, bytes: number, peakBytes: number): void {
    if (revision <= this.#samples.at(-1)!.revision) return;
    this.#samples.push({ revision, bytes, peakBytes });
    if (this.#samples.length > MAX_SAMPLES) {
      for (const [at, sample] of this.#samples.entries())
        sample.peakBytes = Math.max(sample.peakBytes, this.#samples[at + 1]?.peakBytes ?? sample.peakBytes);
      this.#samples = this.#samples.filter((_, at) => at % 2 === 0 || at === this.#samples.length - 1);
      this.#sampleIntervalBytes *= 2;
    }
  }

  /**
   * Returns the highest revision whose superseded versions a compaction to `revision` may discard. Versions
   * superseded at `revision` itself are kept unless they may be large. A watch can then start there, as etcd
   * clients do, without missing a delete.
   */
  removableRevision(revision: number): number {
    const at = this.#samples.findIndex((sample) => sample.revision >= revision);
    const bytesAfter = at < 0 ? this.#bytes : this.#samples[at]!.bytes;
    const bytesBefore = (at < 0 ? this.#samples.at(-1) : this.#samples[at - 1])?.bytes ?? bytesAfter;
    return bytesAfter - bytesBefore <= MAX_BOUNDARY_BYTES ? revision - 1 : revision;
  }

  compacted(revision: number): void {
    this.#compactRevision = Math.max(this.#compactRevision, revision);
  }

  /** Called when a flush has passed a compact revision to the tree. Returns the bytes that this frees. */
  flushed(compactRevision: number): number {
    this.#flushedRevision = Math.max(this.#flushedRevision, compactRevision);
    const freedBytes = Math.max(0, this.#bytesAt(this.#flushedRevision) - this.#flushedBytes);
    this.#flushedBytes += freedBytes;
    // Keep the last sample at or below that revision as the base for interpolation.
    const base = this.#samples.findLastIndex(({ revision }) => revision <= this.#flushedRevision);
    if (base > 0) this.#samples.splice(0, base);
    return freedBytes;
  }

  /** Bytes of history that historical reads can still reach. */
  get keptBytes(): number {
    return this.bytesAfter(this.#compactRevision);
  }

  /** Returns the bytes of history that a compaction to `revision` would keep. */
  bytesAfter(revision: number): number {
    return this.#bytes - this.#bytesAt(revision);
  }

  /**
   * Returns how far the live data is below its peak since `revision`. History from before the counting
   * began is all taken for deleted data.
   */
  shrunkBytesSince(revision: number): number {
    const since = Math.max(revision, this.#compactRevision);
    const earlierBytes = -this.#bytesAt(since);
    let peakBytes = earlierBytes > 0 ? earlierBytes : this.#growthBytes;
    for (let at = this.#samples.length - 1; at >= 0; at--) {
      const sample = this.#samples[at]!;
      peakBytes = Math.max(peakBytes, sample.peakBytes);
      if (sample.revision <= since) break;
    }
    return Math.max(0, peakBytes - this.#growthBytes);
  }

  /** Bytes of compacted history that the tree cannot discard until the next flush. */
  get unflushedBytes(): number {
    return Math.max(0, this.#bytesAt(this.#compactRevision) - this.#flushedBytes);
  }

  /**
   * Returns the lowest compact revision that retains at most `bytes` of history, or 0 if no compaction is
   * needed.
   */
  compactRevisionFor(bytes: number): number {
    const excessBytes = this.#bytes - bytes;
    if (excessBytes <= this.#samples[0]!.bytes) return 0;
    const at = this.#samples.findIndex((sample) => sample.bytes >= excessBytes);
    if (at <= 0) return this.#samples.at(-1)!.revision;
    const before = this.#samples[at - 1]!;
    const after = this.#samples[at]!;
    const share = (excessBytes - before.bytes) / (after.bytes - before.bytes);
    return Math.ceil(before.revision + share * (after.revision - before.revision));
  }

  #bytesAt(revision: number): number {
    if (revision >= this.#revisionBefore && this.#bytesBefore > this.#samples.at(-1)!.bytes)
      return this.#bytesBefore;
    const at = this.#samples.findIndex((sample) => sample.revision >= revision);
    if (at < 0) return this.#samples.at(-1)!.bytes;
    if (at === 0) return this.#samples[0]!.bytes;
    const before = this.#samples[at - 1]!;
    const after = this.#samples[at]!;
    const share = (revision - before.revision) / (after.revision - before.revision);
    return before.bytes + share * (after.bytes - before.bytes);
  }
}
