/**
 * ReadIndex (thesis 6.4): linearizable reads without a log entry.
 *
 * On the leader, a read waits for a heartbeat round that starts after the read arrives. A quorum of responses
 * proves that this node was still the leader, so the commit index at the round's start covers every write
 * acknowledged before the read. One round serves all waiting reads, and several rounds may be in flight. No
 * round starts before the leader has committed an entry of its own term.
 *
 * A follower forwards the request to the leader. Its wire contexts start at a random number, so that a
 * response from before a restart cannot match a newer read. Unanswered requests fail after one to two
 * election timeouts.
 */
import type { NodeId } from '../types.ts';

/** The maximum number of rounds in flight. Further reads share the next round. */
const MAX_ROUNDS = 4;
/** The maximum number of reads waiting at the leader. Further reads are rejected and must be retried. */
export const MAX_WAITING_READS = 65_536;

export interface WaitingRead {
  /** The requester: this node or a follower. */
  readonly from: NodeId;
  readonly context: number;
}
interface ReadRound {
  readonly round: number;
  readonly index: number;
  readonly reads: readonly WaitingRead[];
}

export class LeaderReads {
  /** The number of the latest round, or 0 before the first. */
  round = 0;
  #confirmed = 0;
  #size = 0;
  #waiting: WaitingRead[] = [];
  #rounds: ReadRound[] = [];

  /** Queues a read. Returns false if the queue is full. */
  add(from: NodeId, context: number): boolean {
    if (this.#size >= MAX_WAITING_READS) return false;
    this.#size++;
    this.#waiting.push({ from, context });
    return true;
  }

  get canStartRound(): boolean {
    return this.#waiting.length > 0 && this.#rounds.length < MAX_ROUNDS;
  }

  /** The round that heartbeats carry: 0 when no read waits for one. */
  get pendingRound(): number {
    return this.#rounds.length > 0 ? this.round : 0;
  }

  /**
   * Starts one round for all waiting reads.
   * REQUIRES: `index` is the commit index, and its entry is of the leader's own term.
   */
  startRound(index: number): number {
    this.round++;
    this.#rounds.push({ round: this.round, index, reads: this.#waiting });
    this.#waiting = [];
    return this.round;
  }

  /**
   * Called when a quorum has acknowledged `round`. Passes each confirmed read and its read index to `serve`.
   */
  confirm(round: number, serve: (read: WaitingRead, index: number) => void): void {
    if (round <= this.#confirmed) return;
    this.#confirmed = round;
    while (this.#rounds.length > 0 && this.#rounds[0]!.round <= round) {
      const done = this.#rounds.shift()!;
      this.#size -= done.reads.length;
      for (const read of done.reads) serve(read, done.index);
    }
  }

  /** Fails every pending read with index 0 when the leader steps down. */
  clear(serve: (read: WaitingRead, index: number) => void): void {
    const rounds = this.#rounds;
    const waiting = this.#waiting;
    this.#rounds = [];
    this.#waiting = [];
    this.#size = 0;
    this.#confirmed = 0;
    this.round = 0;
    for (const round of rounds) for (const read of round.reads) serve(read, 0);
    for (const read of waiting) serve(read, 0);
  }
}

export class ForwardedReads {
  #nextWireContext: number;
  /** Map wire contexts to caller contexts, for the current and the previous generation of requests. */
  #current = new Map<number, number>();
  #previous = new Map<number, number>();
  #generationTicks = 0;

  constructor(random: () => number) {
    this.#nextWireContext = 1 + Math.floor(random() * 2 ** 51);
  }

  /** Returns the context to send. */
  add(context: number): number {
    const wireContext = this.#nextWireContext++;
    this.#current.set(wireContext, context);
    return wireContext;
  }

  /**
   * Removes and returns the caller's context for a response, or returns undefined if no such request is
   * pending.
   */
  take(wireContext: number): number | undefined {
    const generation = this.#current.has(wireContext) ? this.#current : this.#previous;
    const context = generation.get(wireContext);
    generation.delete(wireContext);
    return context;
  }

  /** Rotates the generations every `ticksPerGeneration` ticks and fails the requests of the older one. */
  tick(ticksPerGeneration: number, fail: (context: number) => void): void {
    if (++this.#generationTicks < ticksPerGeneration) return;
    this.#generationTicks = 0;
    const expired = this.#previous;
    this.#previous = this.#current;
    this.#current = new Map();
    for (const context of expired.values()) fail(context);
  }

  clear(fail: (context: number) => void): void {
    if (this.#current.size + this.#previous.size === 0) return;
    const pending = [...this.#previous.values(), ...this.#current.values()];
    this.#previous.clear();
    this.#current.clear();
    for (const context of pending) fail(context);
  }
}
