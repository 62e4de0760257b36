/**
 * The reference log that all nodes must agree with: each entry as first seen committed on any node. It checks
 * (Raft paper, figure 3):
 *
 * - State machine safety: every node applies the same entry at a given index.
 * - Leader completeness: a new leader's log holds every entry committed in an earlier term.
 * - Durability: after a restart, every entry that a node had applied is in its log or snapshot.
 *
 * Invariant: the reference log has no gaps.
 */
import type { NodeId } from '../../../../src/raft/types.ts';
import type { Breach, Report } from './violation.ts';

/** The part of a node's log interface that these checks use. */
interface LogView {
  firstIndex(): number;
  lastIndex(): number;
  /** undefined outside of [firstIndex - 1, lastIndex]. */
  term(index: number): number | undefined;
}

export class CommittedLog {
  readonly #report: Report;
  /** Parallel arrays that hold entry `index` at position `index - 1`. */
  readonly #terms: number[] = [];
  readonly #checksums: number[] = [];
  readonly #kinds: number[] = [];
  /** The term in which each entry was first seen committed. */
  readonly #commitTerms: number[] = [];
  readonly #firstSeenBy: NodeId[] = [];

  constructor(report: Report) {
    this.#report = report;
  }

  /** The highest index known to be committed. */
  get lastIndex(): number {
    return this.#terms.length;
  }

  termAt(index: number): number | undefined {
    return this.#terms[index - 1];
  }

  /**
   * Records an entry that a node considers committed, and checks it against the reference.
   * REQUIRES: `index` is at most `lastIndex` + 1.
   * @param checksum The checksum of the entry's data.
   * @param nodeTerm The node's current term.
   */
  decided(id: NodeId, index: number, term: number, kind: number, checksum: number, nodeTerm: number): void {
    const at = index - 1;
    const known = this.#terms[at];
    if (known === undefined) {
      this.#terms[at] = term;
      this.#checksums[at] = checksum;
      this.#kinds[at] = kind;
      this.#commitTerms[at] = nodeTerm;
      this.#firstSeenBy[at] = id;
      return;
    }
    if (known === term && this.#checksums[at] === checksum && this.#kinds[at] === kind) return;
    this.#report(
      'state-machine safety',
      id,
      `node ${id} takes entry ${index} of term ${term} (checksum ${checksum}) as committed, node ${this.#firstSeenBy[at]} had the entry of term ${known} (checksum ${this.#checksums[at]}) at this index`,
      {
        index,
        terms: [known, term],
        sums: [this.#checksums[at], checksum],
        nodes: [this.#firstSeenBy[at], id],
      },
    );
  }

  /** Checks leader completeness against the log of a newly elected leader. */
  leaderElected(id: NodeId, term: number, log: LogView): void {
    for (let index = log.firstIndex(); index <= this.#terms.length; index++) {
      if (this.#commitTerms[index - 1]! >= term) continue;
      const localTerm = log.term(index);
      if (localTerm === this.#terms[index - 1]) continue;
      this.#report(
        'leader completeness',
        id,
        `node ${id} leads in term ${term}, but ${localTerm === undefined ? 'its log lacks entry' : `its log has an entry of term ${localTerm} at index`} ${index}, which was committed in term ${this.#terms[index - 1]} (node ${this.#firstSeenBy[index - 1]} knew)`,
        { index, term, own: localTerm, decided: this.#terms[index - 1] },
      );
      return;
    }
  }

  /**
   * Checks durability when a node restarts.
   * @param heldTo The highest index that the node had ever applied or acknowledged.
   * @param flushedTo The highest index that its tree covers.
   */
  opened(id: NodeId, heldTo: number, flushedTo: number, log: LogView): void {
    const missingEntry = this.lost(id, heldTo, flushedTo, log);
    if (missingEntry !== undefined)
      this.#report(missingEntry.invariant, id, missingEntry.message, missingEntry.details);
  }

  /**
   * Describes the first committed entry that a node had persisted and now lacks. Returns undefined if there
   * is none.
   */
  lost(id: NodeId, heldTo: number, flushedTo: number, log: LogView): Breach | undefined {
    const first = Math.max(log.firstIndex(), flushedTo + 1);
    const end = Math.min(heldTo, this.#terms.length);
    for (let index = first; index <= end; index++) {
      const localTerm = log.term(index);
      if (localTerm === this.#terms[index - 1]) continue;
      return {
        invariant: 'durability',
        message: `node ${id} had entry ${index} of term ${this.#terms[index - 1]} on its disk, and starts ${localTerm === undefined ? `with a log that ends at ${log.lastIndex()}` : `with one of term ${localTerm} in its place`}`,
        details: { index, heldTo, flushedTo, lastIndex: log.lastIndex(), own: localTerm },
      };
    }
    return undefined;
  }
}
