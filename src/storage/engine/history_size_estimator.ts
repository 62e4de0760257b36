/**
 * Estimates the size of MVCC history by revision: versions that were overwritten or deleted but remain
 * visible to historical reads.
 *
 * Bytes are counted at write time, without reading the old version. An overwritten value is assumed to be as
 * large as the new one, and a deleted value to have the average size. Each sample (revision, bytes) holds the
 * cumulative superseded bytes. Values between samples are interpolated linearly.
 *
 * The estimator also follows the growth of the live data, to report how much deletes have removed from it.
 *
 * Invariants:
 * - Samples are in ascending order, and there are at most `MAX_SAMPLES`.
 * - History from before this process started is a single estimated sample.
 */
const SAMPLE_INTERVAL_BYTES = 1024 * 1024;
/** The default 1 GiB of recent history must fit without downsampling, which blurs `removableRevision`. */
const MAX_SAMPLES = 2048;
/** Versions superseded exactly at the compact revision are retained if they total at most this size. */
const MAX_BOUNDARY_BYTES = 2 * SAMPLE_INTERVAL_BYTES;
/** Window size of the moving average of value sizes. */
const AVERAGED_VALUES = 256;

interface Sample {
  readonly revision: number;
  readonly bytes: number;
  /** The highest `#growthBytes` from this sample to the next. */
  peakBytes: number;
}

export class HistorySizeEstimator {
  #bytes = 0;
  /** Bytes of new keys minus bytes of deleted keys since this process started. */
  #growthBytes = 0;
  #averageValueBytes = 0;
  /** Number of values in the average, up to `AVERAGED_VALUES`. */
  #values = 0;
  /** The next sample is recorded when `#bytes` reaches this value. */
  #nextSampleBytes = SAMPLE_INTERVAL_BYTES;
  #sampleIntervalBytes = SAMPLE_INTERVAL_BYTES;
  /** Number of deletes seen before any value size was known, and the last revision before them. */
  #unsizedDeletes = 0;
  #unsizedAfterRevision = 0;
  /** The revision before the first entry that this process has applied. */
  #startRevision: number | undefined;
  /** The revision and byte count after the previous entry. */
  #revisionBefore = 0;
  #bytesBefore = 0;
  #samples: Sample[] = [{ revision: 0, bytes: 0, peakBytes: 0 }];
  #compactRevision = 0;
  /** The compact revision that the last flush passed to the tree. */
  #flushedRevision = 0;
  #begun = false;

  /**
   * Seeds the estimate with history from before this process started: `bytes` between the two revisions, at
   * an average of `versionBytes` per version. Only the first call has an effect.
   */
  begin(compactRevision: number, revision: number, bytes: number, versionBytes: number): void {
    if (this.#begun) return;
    this.#begun = true;
    if (versionBytes > 0 && this.#values < AVERAGED_VALUES) {
      this.#averageValueBytes = versionBytes;
      this.#values = AVERAGED_VALUES;
    }
    this.compacted(compactRevision);
    const startRevision = Math.max(this.#unsizedAfterRevision, this.#startRevision ?? revision);
    if (startRevision > compactRevision) {
      // Keep the samples that this process has recorded, and place the earlier history below zero.
      const [first, ...counted] = this.#samples;
      this.#samples = [{ revision: compactRevision, bytes: -bytes, peakBytes: 0 }];
      this.#addSample(startRevision, 0, first!.peakBytes);
      for (const sample of counted) this.#addSample(sample.revision, sample.bytes, sample.peakBytes);
    }
    this.#bytes += this.#unsizedDeletes * versionBytes;
    this.#growthBytes -= this.#unsizedDeletes * versionBytes;
    this.recordSample(revision);
  }

  get begun(): boolean {
    return this.#begun;
  }

  /** Records a put of `bytes`. `isFirst` means that the key did not exist before. */
  put(bytes: number, isFirst: boolean): void {
    if (this.#values < AVERAGED_VALUES) this.#values++;
    this.#averageValueBytes += (bytes - this.#averageValueBytes) / this.#values;
    if (!isFirst) {
      this.#bytes += bytes;
      return;
    }
    this.#growthBytes += bytes;
    const last = this.#samples.at(-1)!;
    if (this.#growthBytes > last.peakBytes) last.peakBytes = this.#growthBytes;
  }

  deleted(): void {
    if (this.#values === 0 && this.#unsizedDeletes++ === 0) this.#unsizedAfterRevision = this.#revisionBefore;
    this.#bytes += this.#averageValueBytes;
    this.#growthBytes -= this.#averageValueBytes;
  }

  /** Called after applying a log entry that ended at `revision`, which may be 0 if it wrote nothing. */
  applied(revision: number): void {
    if (revision === 0) return;
    this.#startRevision ??= revision - 1;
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

  /** Called when a flush has passed a compact revision to the tree. */
  flushed(compactRevision: number): void {
    this.#flushedRevision = Math.max(this.#flushedRevision, compactRevision);
    // Keep the last sample at or below that revision as the base for interpolation.
    const kept = this.#samples.findIndex(({ revision }) => revision > this.#flushedRevision);
    if (kept > 1) this.#samples.splice(0, kept - 1);
  }

  /** Bytes of history that historical reads can still reach. */
  get keptBytes(): number {
    return this.#bytes - this.#bytesAt(this.#compactRevision);
  }

  /**
   * Returns how far the live data is below its peak since `revision`. History from before this process
   * started counts as deleted data, because its deletes cannot be told from its overwrites.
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
    return this.#bytesAt(this.#compactRevision) - this.#bytesAt(this.#flushedRevision);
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
    const at = this.#samples.findIndex((sample) => sample.revision >= revision);
    if (at < 0) return this.#samples.at(-1)!.bytes;
    if (at === 0) return this.#samples[0]!.bytes;
    const before = this.#samples[at - 1]!;
    const after = this.#samples[at]!;
    const share = (revision - before.revision) / (after.revision - before.revision);
    return before.bytes + share * (after.bytes - before.bytes);
  }
}
