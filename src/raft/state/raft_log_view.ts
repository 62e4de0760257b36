/**
 * The Raft core's view of the log: an in-memory window of recent entries over the `RaftLog` port, plus these
 * indexes:
 *
 *     delivered <= min(commit, durable)      returned in a Ready to be applied
 *     commit    <= lastIndex                 known to be committed
 *     durable   <= submitted <= lastIndex    on local disk / returned in a Ready to be persisted
 *
 * Invariants:
 * - The window covers (min(durable, delivered), lastIndex], unless it has grown past its limit.
 * - It always covers (durable, lastIndex], so the port is never asked for an entry that is unsynced or being
 *   overwritten.
 * - Committed entries never change.
 *
 * Asynchronous appends (thesis 10.2.1) have an ABA race: while a write is in flight, a new leader may
 * overwrite its entries, even with identical ones. Each outstanding append therefore tracks the index up to
 * which it is still valid (`intactTo`, lowered by each truncation), and its acknowledgement counts only that
 * far. Comparing terms is not enough: an entry that was truncated and appended again would be mistaken for
 * durable.
 */
import { brokenInvariant } from '../../foundation/errors.ts';
import type { Entry, RaftLog } from '../types.ts';

/** The size charged per entry on top of its data, so that byte limits also bound empty entries. */
export const ENTRY_OVERHEAD_BYTES = 16;
/** Entries that have left the window are read back in pages of this size. */
const PAGE_BYTES = 1024 * 1024;
const NO_ENTRIES: readonly Entry[] = Object.freeze([]);

interface OutstandingAppend {
  readonly term: number;
  readonly index: number;
  intactTo: number;
}
interface Delivery {
  readonly lastIndex: number;
  readonly sizeBytes: number;
}

/** Returns the size that an entry is charged against all byte limits. */
export function entryBytes(entry: Entry): number {
  return entry.data.length + ENTRY_OVERHEAD_BYTES;
}

export class RaftLogView {
  readonly #log: RaftLog;
  /**
   * Delivery of committed entries pauses while this many delivered bytes are not yet applied. The window
   * keeps as much again of those that wait for their delivery.
   */
  readonly #maxUnappliedBytes: number;
  #window: Entry[] = [];
  /** Index of #window[0]. */
  #offset: number;
  #windowBytes = 0;
  #submittedIndex: number;
  readonly #outstanding: OutstandingAppend[] = [];
  readonly #deliveries: Delivery[] = [];
  #unappliedBytes = 0;
  /** A cache of the last slice, so that followers at the same index share one array. */
  #sliceFrom = 0;
  #sliceMaxBytes = 0;
  #slice: readonly Entry[] = NO_ENTRIES;
  /** The size of the last result of `entriesFrom`. */
  sliceBytes = 0;
  lastIndex: number;
  lastTerm: number;
  durableIndex: number;
  commitIndex: number;
  deliveredIndex: number;
  /** Bytes of the entries in (commit, lastIndex], whatever their term. */
  uncommittedBytes = 0;

  constructor(log: RaftLog, commitIndex: number, applied: number, maxUnappliedBytes: number) {
    this.#log = log;
    this.#maxUnappliedBytes = maxUnappliedBytes;
    this.lastIndex = log.lastIndex();
    this.lastTerm = log.term(this.lastIndex) ?? 0;
    this.#offset = this.lastIndex + 1;
    this.#submittedIndex = this.lastIndex;
    this.durableIndex = this.lastIndex;
    // The persisted commit index is only a hint: raise it to the applied index and cap it at the end of the
    // log.
    this.commitIndex = Math.min(Math.max(commitIndex, applied, log.firstIndex() - 1), this.lastIndex);
    this.deliveredIndex = Math.min(applied, this.commitIndex);
  }

  /** Index of the first entry that can still be read. */
  firstIndex(): number {
    return Math.min(this.#log.firstIndex(), this.lastIndex + 1);
  }

  /**
   * Term of the entry at `index`; undefined when it was compacted away or is not there yet; 0 for index 0.
   */
  term(index: number): number | undefined {
    if (index > this.lastIndex) return undefined;
    if (index >= this.#offset) return this.#window[index - this.#offset]!.term;
    return index === this.lastIndex ? this.lastTerm : this.#log.term(index);
  }

  /** Returns true if an entry with this index and term is in the log or is the snapshot's last entry. */
  matches(index: number, term: number): boolean {
    return index === this.lastIndex ? term === this.lastTerm : this.term(index) === term;
  }

  /**
   * Returns whether a log with this last index and term is at least as up to date as this one (Raft paper,
   * section 5.4.1).
   */
  isUpToDate(lastIndex: number, lastTerm: number): boolean {
    return lastTerm > this.lastTerm || (lastTerm === this.lastTerm && lastIndex >= this.lastIndex);
  }

  /**
   * Returns the largest index at or below `index` whose term is at most `term`. The search stops at the
   * compacted prefix.
   */
  lastIndexWithTermAtMost(index: number, term: number): number {
    let at = Math.min(index, this.lastIndex);
    while (at > 0) {
      const localTerm = this.term(at);
      if (localTerm === undefined || localTerm <= term) break;
      at--;
    }
    return at;
  }

  /** Adds one entry at the end. */
  append(entry: Entry): void {
    if (entry.index !== this.lastIndex + 1)
      throw brokenInvariant(`entry ${entry.index} is appended after entry ${this.lastIndex}`);
    this.#window.push(entry);
    const size = entryBytes(entry);
    this.#windowBytes += size;
    this.uncommittedBytes += size;
    this.lastIndex = entry.index;
    this.lastTerm = entry.term;
    this.#slice = NO_ENTRIES;
  }

  /** True if every entry is durable, committed, delivered and applied. */
  get isQuiescent(): boolean {
    const { lastIndex } = this;
    return (
      this.deliveredIndex === lastIndex &&
      this.durableIndex === lastIndex &&
      this.#submittedIndex === lastIndex &&
      this.#window.length === 0 &&
      this.#deliveries.length === 0 &&
      this.#outstanding.length === 0
    );
  }

  /**
   * Advances all indexes past an entry that the single-node fast path persisted without going through the
   * window.
   * REQUIRES: `isQuiescent`, and the entry directly follows `lastIndex`.
   */
  commitSingleNode(entry: Entry): void {
    const { index, term } = entry;
    if (index !== this.lastIndex + 1 || !this.isQuiescent)
      throw brokenInvariant(
        `single-node commit of entry ${index}: out of sequence, or earlier entries are pending`,
      );
    this.lastIndex = index;
    this.lastTerm = term;
    this.#submittedIndex = index;
    this.durableIndex = index;
    this.commitIndex = index;
    this.deliveredIndex = index;
    this.#offset = index + 1;
    this.#slice = NO_ENTRIES;
  }

  /** Removes the entries above `lastIndex`. */
  truncateAfter(lastIndex: number): void {
    if (lastIndex < this.commitIndex)
      throw brokenInvariant(
        `the log is truncated to ${lastIndex}, below the commit index ${this.commitIndex}`,
      );
    this.uncommittedBytes -= this.#sizeOf(lastIndex + 1, this.lastIndex);
    const term = this.term(lastIndex) ?? 0;
    if (lastIndex + 1 >= this.#offset) {
      for (let i = lastIndex + 1 - this.#offset; i < this.#window.length; i++) {
        this.#windowBytes -= entryBytes(this.#window[i]!);
      }
      this.#window.length = lastIndex + 1 - this.#offset;
    } else {
      this.#window = [];
      this.#windowBytes = 0;
      this.#offset = lastIndex + 1;
    }
    this.lastIndex = lastIndex;
    this.lastTerm = term;
    this.durableIndex = Math.min(this.durableIndex, lastIndex);
    this.#submittedIndex = Math.min(this.#submittedIndex, lastIndex);
    for (const append of this.#outstanding) append.intactTo = Math.min(append.intactTo, lastIndex);
    this.#slice = NO_ENTRIES;
  }

  /** Resets the view after a snapshot install: the log is empty and continues after `index`. */
  restore(index: number, term: number): void {
    if (index < this.commitIndex)
      throw brokenInvariant(`a snapshot at ${index} replaces a log committed up to ${this.commitIndex}`);
    this.#window = [];
    this.#windowBytes = 0;
    this.#offset = index + 1;
    this.lastIndex = index;
    this.lastTerm = term;
    this.durableIndex = index;
    this.#submittedIndex = index;
    this.commitIndex = index;
    this.deliveredIndex = index;
    this.uncommittedBytes = 0;
    this.#deliveries.length = 0;
    this.#unappliedBytes = 0;
    // Invalidate outstanding appends but keep them, so that a late acknowledgement cannot match a newer
    // append with the same term and index.
    for (const append of this.#outstanding) append.intactTo = 0;
    this.#slice = NO_ENTRIES;
  }

  /**
   * Returns entries starting at `from`, up to `maxBytes` but at least one. The array is shared and must not
   * be modified.
   * REQUIRES: from <= lastIndex, and that entry is not compacted.
   */
  entriesFrom(from: number, maxBytes: number): readonly Entry[] {
    if (from === this.#sliceFrom && maxBytes === this.#sliceMaxBytes && this.#slice.length > 0)
      return this.#slice;
    this.#slice = this.#read(from, this.lastIndex, maxBytes);
    this.#sliceFrom = from;
    this.#sliceMaxBytes = maxBytes;
    this.sliceBytes = 0;
    for (const entry of this.#slice) this.sliceBytes += entryBytes(entry);
    return this.#slice;
  }

  /**
   * Reads at least one entry of [from, last]. Stops before exceeding `maxBytes`, or on reaching the start of
   * the window.
   */
  #read(from: number, last: number, maxBytes: number): Entry[] {
    if (from < this.#offset) return this.#log.entries(from, Math.min(last + 1, this.#offset), maxBytes);
    const start = from - this.#offset;
    const limit = last + 1 - this.#offset;
    let end = start + 1;
    let bytes = entryBytes(this.#window[start]!);
    for (; end < limit; end++) {
      bytes += entryBytes(this.#window[end]!);
      if (bytes > maxBytes) break;
    }
    return this.#window.slice(start, end);
  }

  /**
   * Returns the size of the entries [from, to]. Entries before the window, such as the tail found at startup,
   * are read from the log.
   */
  #sizeOf(from: number, to: number): number {
    let bytes = 0;
    let index = from;
    while (index <= to && index < this.#offset) {
      for (const entry of this.#log.entries(index, Math.min(to + 1, this.#offset), PAGE_BYTES)) {
        bytes += entryBytes(entry);
        index++;
      }
    }
    for (; index <= to; index++) bytes += entryBytes(this.#window[index - this.#offset]!);
    return bytes;
  }

  /** Advances the commit index to `index`. Returns false if it is already there or beyond. */
  commitTo(index: number): boolean {
    if (index <= this.commitIndex) return false;
    if (index > this.lastIndex)
      throw brokenInvariant(`entry ${index} is committed, but the log ends at ${this.lastIndex}`);
    this.uncommittedBytes -= this.#sizeOf(this.commitIndex + 1, index);
    this.commitIndex = index;
    return true;
  }

  hasEntriesToPersist(): boolean {
    return this.#submittedIndex < this.lastIndex;
  }

  /**
   * Returns the new entries to persist, each only once. `term` is the current term, which the acknowledgement
   * must echo.
   */
  takeEntries(term: number): readonly Entry[] {
    if (this.#submittedIndex === this.lastIndex) return NO_ENTRIES;
    const entries = this.#window.slice(this.#submittedIndex + 1 - this.#offset);
    this.#submittedIndex = this.lastIndex;
    this.#outstanding.push({ term, index: this.lastIndex, intactTo: this.lastIndex });
    return entries;
  }

  /**
   * Marks the append issued in `term` and ending at `index`, and all earlier appends, as durable. Returns
   * true if the durable index advanced.
   */
  appended(term: number, index: number): boolean {
    const outstanding = this.#outstanding;
    let durable = this.durableIndex;
    for (let i = 0; i < outstanding.length; i++) {
      const append = outstanding[i]!;
      if (append.intactTo > durable) durable = append.intactTo;
      if (append.term !== term || append.index !== index) continue;
      outstanding.splice(0, i + 1);
      return this.#durableTo(durable);
    }
    return false;
  }

  #durableTo(durable: number): boolean {
    if (durable === this.durableIndex) return false;
    if (durable > this.#submittedIndex)
      throw brokenInvariant(`entry ${durable} counts as durable, but was never written`);
    this.durableIndex = durable;
    this.#shrink();
    return true;
  }

  hasCommittedToDeliver(): boolean {
    return (
      this.deliveredIndex < this.commitIndex &&
      this.deliveredIndex < this.durableIndex &&
      this.#unappliedBytes < this.#maxUnappliedBytes
    );
  }

  /** Returns the next committed entries, in order and each only once, up to about `maxBytes`. */
  takeCommitted(maxBytes: number): readonly Entry[] {
    if (!this.hasCommittedToDeliver()) return NO_ENTRIES;
    const last = Math.min(this.commitIndex, this.durableIndex);
    const entries = this.#read(this.deliveredIndex + 1, last, maxBytes);
    let sizeBytes = 0;
    for (const entry of entries) sizeBytes += entryBytes(entry);
    this.deliveredIndex += entries.length;
    if (entries.at(-1)?.index !== this.deliveredIndex || this.deliveredIndex > last)
      throw brokenInvariant(`the log returned other entries than those committed up to ${last}`);
    this.#deliveries.push({ lastIndex: this.deliveredIndex, sizeBytes });
    this.#unappliedBytes += sizeBytes;
    this.#shrink();
    return entries;
  }

  /** Records that the state machine has applied all entries up to `index`. */
  applied(index: number): void {
    let done = 0;
    while (done < this.#deliveries.length && this.#deliveries[done]!.lastIndex <= index) {
      this.#unappliedBytes -= this.#deliveries[done]!.sizeBytes;
      done++;
    }
    if (done > 0) this.#deliveries.splice(0, done);
  }

  /**
   * Evicts entries that are durable and delivered. An oversized window evicts all that are durable and
   * committed.
   */
  #shrink(): void {
    let keepFrom = Math.min(this.durableIndex, this.deliveredIndex) + 1;
    if (this.#windowBytes > this.#maxUnappliedBytes)
      keepFrom = Math.min(this.durableIndex, this.commitIndex) + 1;
    const count = keepFrom - this.#offset;
    if (count <= 0) return;
    if (count >= this.#window.length) {
      this.#window = [];
      this.#windowBytes = 0;
    } else {
      for (let i = 0; i < count; i++) this.#windowBytes -= entryBytes(this.#window[i]!);
      this.#window.splice(0, count);
    }
    this.#offset = keepFrom;
    this.#slice = NO_ENTRIES;
  }
}
