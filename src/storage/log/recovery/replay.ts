/**
 * Rebuilds the log's state from its records: the live entries, the hard state and the start of the log.
 *
 * An entry at or below the last index replaces all entries from that index on. Truncation is thus append-only
 * and never done in place.
 */
import type { HardState } from '../../../raft/types.ts';
import { EntryPositions } from '../segments/entry_positions.ts';
import {
  KIND_CLOSE,
  KIND_CUT,
  KIND_HARD_STATE,
  KIND_LAST_ENTRY,
  type RecordHeader,
  readU64,
  type SegmentHeader,
} from '../segments/format.ts';
import { TermRuns } from '../segments/term_runs.ts';

export class Replay {
  readonly positions = new EntryPositions();
  readonly terms = new TermRuns();
  startIndex = 0;
  startTerm = 0;
  lastIndex = 0;
  lastTerm = 0;
  lowestSequence = 1;
  hardState: HardState = { term: 0, vote: 0, commit: 0 };
  /** The largest `synced` seen. */
  synced = 0;
  /** True if the last record marks a clean close. */
  closed = false;

  /** Initializes the state from the oldest segment's header. */
  begin(header: SegmentHeader): void {
    this.positions.reset(header.lastIndex + 1);
    this.startIndex = header.startIndex;
    this.startTerm = header.startTerm;
    this.lastIndex = header.lastIndex;
    this.lastTerm = header.lastTerm;
    this.#applyHeader(header);
  }

  /** Applies the next segment's header. Returns a problem description if it contradicts earlier segments. */
  next(header: SegmentHeader): string | undefined {
    if (header.lastIndex !== this.lastIndex || header.lastTerm !== this.lastTerm) {
      return `begins after entry ${header.lastIndex}, but entry ${this.lastIndex} is the last one before it`;
    }
    if (header.startIndex > this.startIndex) {
      this.startIndex = header.startIndex;
      this.startTerm = header.startTerm;
    }
    this.#applyHeader(header);
    return undefined;
  }

  #applyHeader(header: SegmentHeader): void {
    this.lowestSequence = Math.max(this.lowestSequence, header.lowestSequence);
    this.hardState = { term: header.term, vote: header.vote, commit: header.commit };
    this.synced = Math.max(this.synced, header.synced);
    this.closed = false;
  }

  /** Applies a record with a valid checksum. Returns a problem description if it is inconsistent. */
  record(header: RecordHeader, data: Uint8Array, position: number): string | undefined {
    this.synced = Math.max(this.synced, header.synced);
    this.closed = header.kind === KIND_CLOSE;
    if (header.kind <= KIND_LAST_ENTRY) return this.#entry(header, position);
    if (header.kind !== KIND_HARD_STATE && header.kind !== KIND_CUT) return undefined;
    if (data.byteLength !== 8) return 'a mark of the wrong length';
    const value = readU64(new DataView(data.buffer, data.byteOffset, 8), 0);
    if (header.kind === KIND_HARD_STATE) {
      if (header.term < this.hardState.term) return 'the term goes back';
      this.hardState = { term: header.term, vote: value, commit: header.index };
      return undefined;
    }
    if (header.index < this.startIndex || header.index > this.lastIndex) return 'a cut outside of the log';
    this.startIndex = header.index;
    this.startTerm = header.term;
    this.lowestSequence = Math.max(this.lowestSequence, value);
    return undefined;
  }

  #entry(header: RecordHeader, position: number): string | undefined {
    const { index, term } = header;
    if (index <= this.startIndex || index > this.lastIndex + 1) {
      return `entry ${index} does not belong after entry ${this.lastIndex}`;
    }
    const known = index === this.lastIndex + 1 || index > this.positions.first;
    const before = index === this.lastIndex + 1 ? this.lastTerm : known ? this.terms.at(index - 1) : 0;
    if (term < before) return `entry ${index} has a term below the one before it`;
    this.positions.truncate(index);
    this.terms.truncate(index);
    this.positions.push(position, header.length);
    this.terms.push(index, term);
    this.lastIndex = index;
    this.lastTerm = term;
    return undefined;
  }

  /** Drops the entries before the log's start. Returns false if entries after the start are missing. */
  finish(): boolean {
    if (this.lastIndex === this.startIndex) {
      this.positions.reset(this.startIndex + 1);
      this.terms.clear();
      return true;
    }
    if (this.positions.first > this.startIndex + 1 || this.positions.next !== this.lastIndex + 1)
      return false;
    this.positions.dropBefore(this.startIndex + 1);
    this.terms.dropBefore(this.startIndex + 1);
    return true;
  }
}
