/**
 * How many bytes of history there are, by revision: versions that a newer one or a delete has superseded, and that reads in the past still find.
 *
 * Superseding is counted as it is written. What is superseded is not looked at: an overwritten value is taken to have been as large as the new one, a deleted one as large as values are
 * on average. A row (revision, bytes) says how much had been superseded at a revision; between two rows it is taken to have grown evenly.
 *
 * Invariants: rows ascend; at most MAX_ROWS; what was superseded before this process began is one row, by estimate.
 */
const ROW_BYTES = 1024 * 1024;
const MAX_ROWS = 1024;
/** What one revision superseded is kept beyond its compaction while it is no more than this. */
const KEPT_BYTES = 2 * ROW_BYTES;
/** So many of the last values make the average. */
const AVERAGED_VALUES = 256;

interface Row {
  readonly revision: number;
  readonly bytes: number;
}

export class HistoryWeight {
  #bytes = 0;
  #valueBytes = 0;
  /** Values behind the average, up to AVERAGED_VALUES. */
  #values = 0;
  /** A row is due at so many bytes. */
  #dueBytes = ROW_BYTES;
  #rowBytes = ROW_BYTES;
  /** Deletes before anything was known of values, and the last revision before them. */
  #unweighed = 0;
  #unweighedAfter = 0;
  /** The revision before the first entry that this process has applied. */
  #startRevision: number | undefined;
  /** As of the last entry. */
  #revisionBefore = 0;
  #bytesBefore = 0;
  #rows: Row[] = [{ revision: 0, bytes: 0 }];
  #compactRevision = 0;
  /** The compact revision that a flush has told the tree of. */
  #flushedRevision = 0;
  #begun = false;

  /** Says once what there was before this process began: `bytes` of history between two revisions, and how large versions are, by estimate. */
  begin(compactRevision: number, revision: number, bytes: number, versionBytes: number): void {
    if (this.#begun) return;
    this.#begun = true;
    if (versionBytes > 0 && this.#values < AVERAGED_VALUES) {
      this.#valueBytes = versionBytes;
      this.#values = AVERAGED_VALUES;
    }
    this.compacted(compactRevision);
    // What was counted so far is of this process: it stays where it is, and what was there before lies below it.
    const counted = this.#rows.slice(1);
    this.#rows = [{ revision: compactRevision, bytes: -bytes }];
    this.#row(Math.max(this.#unweighedAfter, this.#startRevision ?? revision), 0);
    for (const row of counted) this.#row(row.revision, row.bytes);
    this.#bytes += this.#unweighed * versionBytes;
    this.note(revision);
  }

  get begun(): boolean {
    return this.#begun;
  }

  /** A live version of so many bytes was written; `isFirst`: of a key that was not there. */
  put(bytes: number, isFirst: boolean): void {
    if (this.#values < AVERAGED_VALUES) this.#values++;
    this.#valueBytes += (bytes - this.#valueBytes) / this.#values;
    if (!isFirst) this.#bytes += bytes;
  }

  deleted(): void {
    if (this.#values === 0 && this.#unweighed++ === 0) this.#unweighedAfter = this.#revisionBefore;
    this.#bytes += this.#valueBytes;
  }

  /** An entry of the log has been applied, which ended at `revision`. */
  applied(revision: number): void {
    this.#startRevision ??= revision - 1;
    if (this.#bytes >= this.#dueBytes) {
      // What one entry superseded at once was not there before it: it is not spread over the revisions since the last row.
      if (this.#bytes - this.#bytesBefore >= this.#rowBytes / 2)
        this.#row(this.#revisionBefore, this.#bytesBefore);
      this.note(revision);
    }
    this.#revisionBefore = revision;
    this.#bytesBefore = this.#bytes;
  }

  /** Everything superseded so far was so at or below `revision`. */
  note(revision: number): void {
    this.#row(revision, this.#bytes);
    this.#dueBytes = this.#bytes + this.#rowBytes;
  }

  #row(revision: number, bytes: number): void {
    if (revision <= this.#rows.at(-1)!.revision) return;
    this.#rows.push({ revision, bytes });
    if (this.#rows.length > MAX_ROWS) {
      this.#rows = this.#rows.filter((_, at) => at % 2 === 0 || at === this.#rows.length - 1);
      this.#rowBytes *= 2;
    }
  }

  /**
   * The newest revision whose superseded versions may go when history below `revision` does. What `revision` itself superseded is kept unless it may weigh much: a watch can then begin there, as
   * clients of etcd do, and misses no delete.
   */
  removable(revision: number): number {
    const at = this.#rows.findIndex((row) => row.revision >= revision);
    const bytesAfter = at < 0 ? this.#bytes : this.#rows[at]!.bytes;
    const bytesBefore = (at < 0 ? this.#rows.at(-1) : this.#rows[at - 1])?.bytes ?? bytesAfter;
    return bytesAfter - bytesBefore <= KEPT_BYTES ? revision - 1 : revision;
  }

  compacted(revision: number): void {
    this.#compactRevision = Math.max(this.#compactRevision, revision);
  }

  /** The tree was told of a compact revision. */
  flushed(compactRevision: number): void {
    this.#flushedRevision = Math.max(this.#flushedRevision, compactRevision);
    // The last row at or below it is still needed, to measure from.
    const kept = this.#rows.findIndex(({ revision }) => revision > this.#flushedRevision);
    if (kept > 1) this.#rows.splice(0, kept - 1);
  }

  /** What reads in the past may find. */
  get keptBytes(): number {
    return this.#bytes - this.#bytesAt(this.#compactRevision);
  }

  /** What may go, but the tree does not know it before the next flush. */
  get unflushedBytes(): number {
    return this.#bytesAt(this.#compactRevision) - this.#bytesAt(this.#flushedRevision);
  }

  /** The lowest compact revision with which at most `bytes` of history are kept; 0: any. */
  lowestWithin(bytes: number): number {
    const goneBytes = this.#bytes - bytes;
    if (goneBytes <= this.#rows[0]!.bytes) return 0;
    const at = this.#rows.findIndex((row) => row.bytes >= goneBytes);
    if (at <= 0) return this.#rows.at(-1)!.revision;
    const before = this.#rows[at - 1]!;
    const after = this.#rows[at]!;
    const share = (goneBytes - before.bytes) / (after.bytes - before.bytes);
    return Math.ceil(before.revision + share * (after.revision - before.revision));
  }

  #bytesAt(revision: number): number {
    const at = this.#rows.findIndex((row) => row.revision >= revision);
    if (at < 0) return this.#rows.at(-1)!.bytes;
    if (at === 0) return this.#rows[0]!.bytes;
    const before = this.#rows[at - 1]!;
    const after = this.#rows[at]!;
    const share = (revision - before.revision) / (after.revision - before.revision);
    return before.bytes + share * (after.bytes - before.bytes);
  }
}
