/**
 * The furthest known point of an archived history, and the proof that a cluster's log contains it.
 *
 * Cluster id, index and term prove nothing: a cluster that is bootstrapped again or rolled back reuses them.
 * There are two proofs:
 * - The mark of the term (wire/messages/lineage.ts). It outlasts the log, but the terms of release 0.2.0 have
 *   none, and a machine that is rolled back with its memory keeps it.
 * - The witness, which is the last command entry. Its timestamp makes it unique.
 *
 * Invariant: evidence of a fork overrules either proof.
 */
import { ENTRY_COMMAND, type Entry } from '../../raft/types.ts';
import { isSameEntry } from '../../security/withheld_secret.ts';
import type { LogPage } from '../../wire/client/log_page_codec.ts';
import {
  EMPTY_LINEAGE,
  findFork,
  type Lineage,
  lineageUpTo,
  mergeLineages,
  termAt,
} from '../../wire/messages/lineage.ts';
import { entryTimeMs } from '../archive/archive_reader.ts';

/** How many entries are searched backwards for a command. */
const MAX_SEARCHED_ENTRIES = 64;
/** Another member may still have an entry that one has compacted. */
export const TRIES_PER_MEMBER = 2;

/** Fetches a page that has at most the entry `from`, without waiting for it. */
export type Probe = (from: number) => Promise<LogPage>;
export type Verdict = 'same' | 'other' | 'unknown';

/** The last command entry at or before `index`. With neither `data` nor `timeMs`, any command fits. */
export interface Witness {
  readonly index: number;
  readonly data?: Uint8Array;
  /** The store's time at `index`, 0 if there was no command. */
  readonly timeMs?: number;
}

interface AnchorPoint {
  readonly clusterId: string;
  readonly index: number;
  /** 0 if unknown. */
  readonly term: number;
  readonly lineage: Lineage;
  readonly witness: Witness;
  /** True if entries after the witness are lost, so that only a mark proves the rest. */
  readonly needsMark?: boolean;
}

export class HistoryAnchor {
  #point: AnchorPoint;

  constructor(point: AnchorPoint) {
    this.#point = point;
  }

  get lineage(): Lineage {
    return this.#point.lineage;
  }
  /** Nodes should retain their log from this index on. */
  get witnessIndex(): number {
    return this.#point.witness.index;
  }

  /**
   * Compares the cluster with the anchor. A history that has forked does not come back, so `same` also holds
   * for everything that was fetched before the call.
   * @param fetched A page that was just fetched, and its `from`.
   */
  async compare(probe: Probe, fetched?: { readonly page: LogPage; readonly from: number }): Promise<Verdict> {
    const { index } = this.#point;
    if (fetched !== undefined && this.#isForked(fetched.page)) return 'other';
    let page = fetched?.from === index + 1 ? fetched.page : await probe(index + 1);
    for (let tries = 1; ; tries++) {
      const verdict = await this.#compareOnce(probe, page, index);
      if (verdict !== 'unknown' || tries >= TRIES_PER_MEMBER * page.members) return verdict;
      // Only every other try fetches the page again, so that the probes do not keep meeting the same member.
      if (tries % 2 === 0) page = await probe(index + 1);
    }
  }

  /** REQUIRES: `compare` accepted the page. */
  advance({ entries, lineage = EMPTY_LINEAGE }: LogPage): void {
    const point = this.#point;
    const added = entries.filter(({ index }) => index > point.index);
    const { index, term } = added.at(-1) ?? point;
    const command = added.findLast(isCommand);
    this.#point = {
      clusterId: point.clusterId,
      index,
      term,
      witness: command ?? point.witness,
      lineage: lineageUpTo(mergeLineages(point.lineage, lineage), index),
    };
  }

  /** Moves to the node's applied index, across a gap. REQUIRES: `compare` accepted the page. */
  skipTo({ appliedIndex: index, lineage = EMPTY_LINEAGE }: LogPage): void {
    const point = this.#point;
    if (index <= point.index) return;
    const known = lineageUpTo(mergeLineages(point.lineage, lineage), index);
    this.#point = { clusterId: point.clusterId, index, term: 0, lineage: known, witness: { index } };
  }

  #isForked({ clusterId, lineage = EMPTY_LINEAGE }: LogPage): boolean {
    return clusterId !== this.#point.clusterId || findFork(this.#point.lineage, lineage) !== undefined;
  }

  /** @param page The page after `index`. */
  async #compareOnce(probe: Probe, page: LogPage, index: number): Promise<Verdict> {
    const { lineage, needsMark, ...point } = this.#point;
    const term = point.index === index ? point.term : 0;
    const isOtherTerm = term !== 0 && page.previousTerm !== 0 && page.previousTerm !== term;
    if (this.#isForked(page) || page.appliedIndex < index || isOtherTerm) return 'other';
    const verdict = await this.#compareWitness(probe);
    if (verdict === 'other' || (verdict === 'same' && needsMark !== true)) return verdict;
    const mark = termAt(lineage, index)?.mark ?? '';
    return mark !== '' && termAt(page.lineage, index)?.mark === mark ? 'same' : 'unknown';
  }

  async #compareWitness(probe: Probe): Promise<Verdict> {
    const point = this.#point;
    const { index, data, timeMs } = point.witness;
    // Index 0 stands for a search that found no command.
    if (index === 0) return 'same';
    const found = await findCommand(probe, index, (page) => this.#isForked(page));
    if (found === 'other') return 'other';
    const isOpen = data === undefined && timeMs === undefined;
    if (found === 'unknown' && !isOpen) return 'unknown';
    if (typeof found === 'string') {
      if (!isOpen && timeMs !== 0) return 'other';
    } else if (data !== undefined) return isSameEntry(found.data, data) ? 'same' : 'other';
    // The store's time is the highest so far, and an entry's may be lower after a leader change.
    else if (timeMs !== undefined && entryTimeMs(found) !== timeMs)
      return entryTimeMs(found) > timeMs ? 'other' : 'unknown';
    if (this.#point === point)
      this.#point = { ...point, witness: typeof found === 'string' ? { index: 0 } : found };
    return 'same';
  }
}

export const isCommand = ({ kind }: Entry): boolean => kind === ENTRY_COMMAND;

/** Searches backwards from `index`. Returns `none` if the whole log up to there has no command. */
async function findCommand(
  probe: Probe,
  index: number,
  isForked: (page: LogPage) => boolean,
): Promise<Entry | 'none' | 'other' | 'unknown'> {
  for (let at = index; at > 0; at--) {
    const page = await probe(at);
    const entry = page.entries[0];
    if (isForked(page) || page.appliedIndex < at) return 'other';
    if (entry === undefined || index - at >= MAX_SEARCHED_ENTRIES) return 'unknown';
    if (isCommand(entry)) return entry;
  }
  return 'none';
}
