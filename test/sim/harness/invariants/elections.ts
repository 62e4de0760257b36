/**
 * Checks election safety (Raft paper, figure 3: at most one leader per term) and the durability of terms and
 * votes. A term never decreases, even across a crash, and a vote never changes within a term.
 *
 * A sent message counts as a promise that its term, and any vote that it grants, is on disk. At startup a
 * node's hard state is checked against what it has sent, rather than what it last wrote.
 */
import type { HardState, NodeId } from '../../../../src/raft/types.ts';
import type { Breach, Report } from './violation.ts';

interface SentHardState {
  term: number;
  /** The candidate that the node voted for in `term`, or 0 if none. */
  vote: NodeId;
}

export class Elections {
  readonly #report: Report;
  readonly #leaders = new Map<number, NodeId>();
  readonly #promised = new Map<NodeId, SentHardState>();

  constructor(report: Report) {
    this.#report = report;
  }

  /** Records that a node acted as leader in `term`, and checks that no other node did. */
  leads(id: NodeId, term: number): void {
    const other = this.#leaders.get(term);
    if (other === id) return;
    if (other === undefined) this.#leaders.set(term, id);
    else {
      this.#report(
        'election safety',
        id,
        `nodes ${other} and ${id} both lead in term ${term}: two majorities have voted, so some node has voted twice`,
        { term, leaders: [other, id] },
      );
    }
  }

  leaderOf(term: number): NodeId | undefined {
    return this.#leaders.get(term);
  }

  /** Records and checks a granted vote. A vote request counts as a self-vote, with `to` equal to `from`. */
  voted(from: NodeId, to: NodeId, term: number): void {
    const promised = this.#sentStateOf(from);
    if (term < promised.term) {
      this.#report('vote', from, `node ${from} votes in term ${term} after it was in term ${promised.term}`, {
        term,
        promised: promised.term,
      });
    } else if (term === promised.term && promised.vote !== 0 && promised.vote !== to) {
      this.#report(
        'vote',
        from,
        `node ${from} votes for node ${to} in term ${term}, in which it has voted for node ${promised.vote} already`,
        { term, votes: [promised.vote, to] },
      );
    }
    this.entered(from, term);
    promised.vote = to;
  }

  /** Records that a node sent a message which requires `term` to be durable. */
  entered(id: NodeId, term: number): void {
    const promised = this.#sentStateOf(id);
    if (term <= promised.term) return;
    promised.term = term;
    promised.vote = 0;
  }

  /** Checks the hard state that a node loaded at startup. */
  opened(id: NodeId, hardState: HardState): void {
    const missingState = this.lost(id, hardState);
    if (missingState !== undefined)
      this.#report(missingState.invariant, id, missingState.message, missingState.details);
    const { term, vote } = hardState;
    this.entered(id, term);
    const promised = this.#sentStateOf(id);
    if (term === promised.term && vote !== 0) promised.vote = vote;
  }

  /**
   * Describes a term or vote that the node sent but lacks in its hard state. Returns undefined if nothing is
   * missing.
   */
  lost(id: NodeId, { term, vote }: HardState): Breach | undefined {
    const promised = this.#sentStateOf(id);
    if (term < promised.term) {
      return {
        invariant: 'term goes back',
        message: `node ${id} starts in term ${term}, but it had announced term ${promised.term}: the term was not persisted`,
        details: { term, promised: promised.term },
      };
    }
    if (term > promised.term || promised.vote === 0 || vote === promised.vote) return undefined;
    return {
      invariant: 'vote is lost',
      message: `node ${id} starts in term ${term} with ${vote === 0 ? 'no vote' : `a vote for node ${vote}`}, but it had voted for node ${promised.vote}: the vote was not persisted`,
      details: { term, vote, promised: promised.vote },
    };
  }

  /** Drops the tracking state of a permanently removed node. */
  forget(id: NodeId): void {
    this.#promised.delete(id);
  }

  #sentStateOf(id: NodeId): SentHardState {
    let promised = this.#promised.get(id);
    if (promised === undefined) {
      promised = { term: 0, vote: 0 };
      this.#promised.set(id, promised);
    }
    return promised;
  }
}
