/**
 * The end of an archived log: where it stands, what was fetched and is not archived yet, and whether what a node gives goes on from there.
 *
 * Invariants: entries follow each other without gaps, in one history: an entry whose predecessor has another term than the archived one is of another history (a node that lost the end of its log, a restored
 * cluster); what waits is bounded by who fetches.
 */
import type { Entry } from '../../raft/types.ts';
import type { LogPage } from '../../wire/client/log_page_codec.ts';
import type { LogSegment } from '../archive/archive_format.ts';
import { timeOf } from '../archive/archive_reader.ts';

/** Where an archive goes on. */
export interface LogPosition {
  readonly generation: string;
  readonly clusterId: string;
  /** The last entry that is archived, or covered by a snapshot; its term, 0 where that is not known. */
  readonly index: number;
  readonly term: number;
  readonly revision: number;
  readonly timeMs: number;
}

/** follows: the entries were taken. cut: the node does not have them any more. other: it has another history. */
export type Fit = 'follows' | 'cut' | 'other';

/** Runs of entries of one term, to tell the term of a snapshot's index. */
const MAX_RUNS = 1_000;

export class LogTail {
  readonly generation: string;
  readonly clusterId: string;
  /** Archived. */
  #index: number;
  #timeMs: number;
  #revision: number;
  #previousTerm: number;
  /** Fetched. */
  #entries: Entry[] = [];
  #waitingBytes = 0;
  #lastIndex: number;
  #lastTerm: number;
  /** Of the last entry; 0: not known. */
  #lastRevision = 0;
  /** [first entry, term]. */
  readonly #runs: [number, number][];

  constructor(position: LogPosition) {
    this.generation = position.generation;
    this.clusterId = position.clusterId;
    this.#index = this.#lastIndex = position.index;
    this.#previousTerm = this.#lastTerm = position.term;
    this.#timeMs = position.timeMs;
    this.#revision = position.revision;
    this.#runs = [[position.index, position.term]];
  }

  get archivedIndex(): number {
    return this.#index;
  }
  /** Of what is archived. */
  get timeMs(): number {
    return this.#timeMs;
  }
  get revision(): number {
    return this.#revision;
  }
  /** The next entry to be fetched. */
  get next(): number {
    return this.#lastIndex + 1;
  }
  get waitingBytes(): number {
    return this.#waitingBytes;
  }
  get hasWaiting(): boolean {
    return this.#entries.length > 0;
  }

  /** The term of an entry; 0: it is not known yet; undefined: it comes before all that was fetched here. */
  termOf(index: number): number | undefined {
    return index > this.#lastIndex ? 0 : this.#runs.findLast(([first]) => first <= index)?.[1];
  }

  /** REQUIRES: the page was asked for from `next` on. */
  take(page: LogPage): Fit {
    const { clusterId, appliedIndex, firstIndex, previousTerm, entries } = page;
    if (clusterId !== this.clusterId || appliedIndex < this.#lastIndex) return 'other';
    if (firstIndex > this.next) return 'cut';
    if (previousTerm !== 0 && this.#lastTerm !== 0 && previousTerm !== this.#lastTerm) return 'other';
    if (this.#lastTerm === 0 && previousTerm !== 0) this.#knowTerm(previousTerm);
    for (const entry of entries) {
      if (entry.term !== this.#lastTerm) this.#runs.push([entry.index, entry.term]);
      this.#lastTerm = entry.term;
      this.#lastIndex = entry.index;
      this.#waitingBytes += entry.data.length;
      // Views of a page keep all of it: fine, since nearly all of it waits.
      this.#entries.push(entry);
    }
    if (this.#runs.length > MAX_RUNS) this.#runs.splice(0, this.#runs.length - MAX_RUNS);
    if (entries.length > 0 || page.revision !== 0) this.#lastRevision = page.revision;
    if (!this.hasWaiting) this.#revision = Math.max(this.#revision, page.revision);
    return 'follows';
  }

  #knowTerm(term: number): void {
    this.#lastTerm = term;
    if (this.#entries.length === 0) this.#previousTerm = term;
    this.#runs[this.#runs.length - 1]![1] = term;
  }

  /** What waits, as one segment; undefined: nothing does. */
  waiting(
    leaseTerm: number,
  ):
    | { readonly segment: LogSegment; readonly previousTerm: number; readonly entries: readonly Entry[] }
    | undefined {
    const first = this.#entries[0];
    if (first === undefined) return undefined;
    const times = this.#entries.map(timeOf).filter((timeMs) => timeMs > 0);
    // The store's time never goes back, though that of entries may by a little when the leader changes.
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

  /** The segment that `waiting` gave is archived. REQUIRES: nothing was taken since. */
  archived(segment: LogSegment): void {
    this.#index = segment.last;
    this.#timeMs = segment.toMs;
    this.#revision = Math.max(this.#revision, segment.revision);
    this.#previousTerm = this.#lastTerm;
    this.#entries = [];
    this.#waitingBytes = 0;
  }
}
