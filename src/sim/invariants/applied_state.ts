/**
 * Checks that all nodes have equal state at an equal applied index, across restarts. The first observation of
 * an index is the reference for later ones.
 *
 * A few counters are compared at every observed index. At some indexes, so is a checksum of the state
 * machine's metadata (sessions and their results, revision, clock). full_state.ts compares the records
 * themselves.
 */
import type { NodeId } from '../../raft/types.ts';
import type { Report } from './violation.ts';

export interface StateCounters {
  readonly revision: number;
  readonly compactRevision: number;
  readonly timeMs: number;
  readonly sessions: number;
}

interface Observation extends StateCounters {
  readonly by: NodeId;
  /** The checksum of the state machine's metadata, or undefined if it has not been computed. */
  sum: number | undefined;
}

/**
 * Observations this far below the newest index are discarded. A node that lags further is compared again once
 * it catches up.
 */
const RETAINED_INDEXES = 20_000;

export class AppliedState {
  readonly #report: Report;
  readonly #seen = new Map<number, Observation>();
  #newest = 0;

  constructor(report: Report) {
    this.#report = report;
  }

  at(id: NodeId, index: number, counters: StateCounters): void {
    const seen = this.#seen.get(index);
    if (seen === undefined) {
      this.#seen.set(index, { ...counters, by: id, sum: undefined });
      if (index > this.#newest) this.#newest = index;
      if (this.#seen.size > 2 * RETAINED_INDEXES) this.#prune();
      return;
    }
    for (const name of ['revision', 'compactRevision', 'timeMs', 'sessions'] as const) {
      if (counters[name] === seen[name]) continue;
      this.#report(
        'equal state at an equal index',
        id,
        `at applied index ${index}, ${name} is ${counters[name]} on node ${id} and was ${seen[name]} on node ${seen.by}`,
        { index, figure: name, values: [seen[name], counters[name]], nodes: [seen.by, id] },
      );
      return;
    }
  }

  /**
   * Compares the metadata checksum at `index`.
   * REQUIRES: `at` was called for this index.
   */
  sumAt(id: NodeId, index: number, sum: number): void {
    const seen = this.#seen.get(index);
    if (seen === undefined) return;
    if (seen.sum === undefined) seen.sum = sum;
    else if (seen.sum !== sum) {
      this.#report(
        'equal state at an equal index',
        id,
        `at applied index ${index}, sessions or clock of node ${id} differ from what another node had there (checksum ${sum}, not ${seen.sum})`,
        { index, sums: [seen.sum, sum] },
      );
    }
  }

  #prune(): void {
    for (const index of this.#seen.keys())
      if (index < this.#newest - RETAINED_INDEXES) this.#seen.delete(index);
  }
}
