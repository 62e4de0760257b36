/**
 * Verifies check-quorum (Raft thesis, section 6.2): a leader must have heard from a quorum recently, and a
 * follower from its leader. Otherwise a partly partitioned leader blocks elections, and an isolated node
 * keeps serving sequential reads.
 *
 * Contact is observed on the network, from any Raft frame, independently of the node's own state. Time is
 * measured in the node's ticks, so pauses and slow clocks cause no false reports.
 *
 * Invariant: a leader gets just over two election timeouts after the voter set changes. It may need that
 * long, because it checks its quorum once per timeout.
 */
import type { NodeId, Role } from '../../../../src/raft/types.ts';
import type { Report } from './violation.ts';

/** Slack for a tick in progress during a clock change, and for the tick in which the frame arrived. */
const SLACK_TICKS = 2;
/** Times this close count as equal, to absorb floating-point error. */
const EPSILON_MS = 0.001;

/** The node state that is inspected after each tick. */
export interface ContactView {
  readonly role: Role;
  readonly term: number;
  /** 0 if the node knows no leader. */
  readonly leader: NodeId;
  /** Returns the voter lists that each need a majority. */
  readonly quorums: () => readonly (readonly NodeId[])[];
}

export class QuorumContact {
  readonly #id: NodeId;
  readonly #limitTicks: number;
  readonly #report: Report;
  /** The tick at which each peer was last heard from, or was first tracked. */
  readonly #lastContactTick = new Map<NodeId, number>();
  #ticks = 0;
  #leader: NodeId = 0;
  #term = 0;
  #voters = '';
  #votersSince = 0;
  #sinceTickMs = 0;
  #lastInspectedMs = 0;

  constructor(id: NodeId, electionTicks: number, report: Report) {
    this.#id = id;
    this.#limitTicks = 2 * electionTicks + SLACK_TICKS;
    this.#report = report;
  }

  /** Records that a Raft frame arrived from a peer. */
  heard(from: NodeId): void {
    this.#lastContactTick.set(from, this.#ticks);
  }

  /**
   * Returns true if the node has ticked since the last call.
   * @param sinceTickMs The time since the last tick, by the node's clock.
   */
  hasTicked(sinceTickMs: number, nowMs: number): boolean {
    const ticked =
      sinceTickMs < this.#sinceTickMs || (sinceTickMs === 0 && nowMs - this.#lastInspectedMs > EPSILON_MS);
    this.#sinceTickMs = sinceTickMs;
    this.#lastInspectedMs = nowMs;
    return ticked;
  }

  /** REQUIRES: called once after each tick. */
  ticked({ role, term, leader, quorums }: ContactView): void {
    this.#ticks++;
    if (leader !== this.#leader || term !== this.#term) {
      this.#leader = leader;
      this.#term = term;
      this.#lastContactTick.clear();
    }
    if (role === 'leader') this.#checkLeader(term, quorums());
    else if (leader !== 0 && this.#silentTicks(leader) > this.#limitTicks)
      this.#reportViolation(
        `names node ${leader} as the leader of term ${term}, and has heard nothing of it`,
        {
          term,
          leader,
        },
      );
  }

  #checkLeader(term: number, quorums: readonly (readonly NodeId[])[]): void {
    const now = JSON.stringify(quorums);
    if (now !== this.#voters) {
      this.#voters = now;
      this.#votersSince = this.#ticks;
    }
    for (const voters of quorums) {
      const reachable = voters.filter((id) => id === this.#id || this.#silentTicks(id) <= this.#limitTicks);
      if (2 * reachable.length > voters.length || this.#ticks - this.#votersSince <= this.#limitTicks)
        continue;
      this.#reportViolation(
        `leads in term ${term}, and has heard of ${reachable.length} of ${voters.length} voters only`,
        {
          term,
          voters,
          near: reachable,
        },
      );
      return;
    }
  }

  /** Returns the ticks since the last contact with a peer. A newly tracked peer starts at 0. */
  #silentTicks(id: NodeId): number {
    const heard = this.#lastContactTick.get(id);
    if (heard === undefined) this.#lastContactTick.set(id, this.#ticks);
    return this.#ticks - (heard ?? this.#ticks);
  }

  #reportViolation(what: string, details: Record<string, unknown>): void {
    this.#report(
      'contact with a quorum',
      this.#id,
      `node ${this.#id} ${what}, for ${this.#limitTicks} ticks: more than two election timeouts`,
      details,
    );
  }
}
