/**
 * Tracks the tail of an archived log. Buffers fetched entries until they are archived, and checks that each
 * page continues the log.
 *
 * Invariants:
 * - Entries are contiguous and belong to one history. A term mismatch at the preceding entry indicates a
 *   diverged history (a node that lost its log tail, or a restored cluster).
 * - The caller bounds the buffer.
 */
import type { Entry } from '../../raft/types.ts';
import type { LogPage } from '../../wire/client/log_page_codec.ts';
import type { LogSegment } from '../archive/archive_format.ts';
import { entryTimeMs } from '../archive/archive_reader.ts';

/** The position from which archiving resumes. */
export interface LogPosition {
  readonly generation: string;
  readonly clusterId: string;
  /**
   * The index and term of the last entry that is archived or covered by a snapshot. The term is 0 if unknown.
   */
  readonly index: number;
  readonly term: number;
  readonly revision: number;
  readonly timeMs: number;
}

/**
 * The result of appending a page:
 * - follows: the entries were appended.
 * - cut: the node has already compacted them.
 * - other: the node has a different history.
 */
export type AppendResult = 'follows' | 'cut' | 'other';

/** How many term changes are remembered for looking up the term at a snapshot's index. */
const MAX_TERM_RUNS = 1_000;

export class LogTail {
  readonly generation: string;
  readonly clusterId: string;
  /** The tail has the entries after this index. */
  readonly startIndex: number;
  /** The position of the last archived entry. */
  #index: number;
  #timeMs: number;
  #revision: number;
  #previousTerm: number;
  /** Entries that are fetched but not yet archived. */
  #entries: Entry[] = [];
  #waitingBytes = 0;
  #lastIndex: number;
  #lastTerm: number;
  /** The revision after the last fetched entry, or 0 if unknown. */
  #lastRevision = 0;
  /** One [first index, term] pair for each term. */
  readonly #termRuns: [number, number][];

  constructor(position: LogPosition) {
    this.generation = position.generation;
    this.clusterId = position.clusterId;
    this.startIndex = this.#index = this.#lastIndex = position.index;
    this.#previousTerm = this.#lastTerm = position.term;
    this.#timeMs = position.timeMs;
    this.#revision = position.revision;
    this.#termRuns = [[position.index, position.term]];
  }

  get archivedIndex(): number {
    return this.#index;
  }
  /** The store's time at the last archived entry. */
  get timeMs(): number {
    return this.#timeMs;
  }
  get revision(): number {
    return this.#revision;
  }
  /** The next entry to be fetched. */
  get nextIndex(): number {
    return this.#lastIndex + 1;
  }
  get waitingBytes(): number {
    return this.#waitingBytes;
  }
  get hasPending(): boolean {
    return this.#entries.length > 0;
  }

  /**
   * Returns an entry's term, 0 if it is not known yet, or undefined if the entry precedes the tracked range.
   */
  termOf(index: number): number | undefined {
    return index > this.#lastIndex ? 0 : this.#termRuns.findLast(([first]) => first <= index)?.[1];
  }

  /** REQUIRES: the page was requested starting at `nextIndex`. */
  appendPage(page: LogPage): AppendResult {
    const { clusterId, appliedIndex, firstIndex, previousTerm, entries } = page;
    if (clusterId !== this.clusterId || appliedIndex < this.#lastIndex) return 'other';
    if (firstIndex > this.nextIndex) return 'cut';
    if (previousTerm !== 0 && this.#lastTerm !== 0 && previousTerm !== this.#lastTerm) return 'other';
    if (this.#lastTerm === 0 && previousTerm !== 0) this.#setInitialTerm(previousTerm);
    for (const entry of entries) {
      if (entry.term !== this.#lastTerm) this.#termRuns.push([entry.index, entry.term]);
      this.#lastTerm = entry.term;
      this.#lastIndex = entry.index;
      this.#waitingBytes += entry.data.length;
      // Each entry is a view that retains the whole page. That wastes little, because nearly all of the page
      // is buffered anyway.
      this.#entries.push(entry);
    }
    if (this.#termRuns.length > MAX_TERM_RUNS)
      this.#termRuns.splice(0, this.#termRuns.length - MAX_TERM_RUNS);
    if (entries.length > 0 || page.revision !== 0) this.#lastRevision = page.revision;
    if (!this.hasPending) this.#revision = Math.max(this.#revision, page.revision);
    return 'follows';
  }

  #setInitialTerm(term: number): void {
    this.#lastTerm = term;
    if (this.#entries.length === 0) this.#previousTerm = term;
    this.#termRuns[this.#termRuns.length - 1]![1] = term;
  }

  /** Returns the pending entries as one segment, or undefined if there are none. */
  pendingSegment(
    leaseTerm: number,
  ):
    | { readonly segment: LogSegment; readonly previousTerm: number; readonly entries: readonly Entry[] }
    | undefined {
    const first = this.#entries[0];
    if (first === undefined) return undefined;
    const times = this.#entries.map(entryTimeMs).filter((timeMs) => timeMs > 0);
    // The store's time is monotonic, but entry timestamps may step back slightly when the leader changes.
    const fromMs = Math.max(this.#timeMs, times[0] ?? 0);
    const toMs = times.reduce((latest, timeMs) => Math.max(latest, timeMs), fromMs);
    const { generation } = this;
    const segment = {
      generation,
      first: first.index,
      last: this.#lastIndex,
      revision: this.#lastRevision,
      fromMs,
      toMs,
      leaseTerm,
    };
    return { segment, previousTerm: this.#previousTerm, entries: this.#entries };
  }

  /**
   * Marks the pending segment as archived.
   * REQUIRES: no page was appended since `pendingSegment` returned this segment.
   */
  markArchived(segment: LogSegment): void {
    this.#index = segment.last;
    this.#timeMs = segment.toMs;
    this.#revision = Math.max(this.#revision, segment.revision);
    this.#previousTerm = this.#lastTerm;
    this.#entries = [];
    this.#waitingBytes = 0;
  }
}
