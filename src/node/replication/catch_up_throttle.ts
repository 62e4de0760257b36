/**
 * Slows a leader's writers while a returning follower replays the log. A follower that is no faster than the
 * leader would otherwise never close the gap.
 *
 * A batch of writes waits for a multiple of the time that recent batches took to commit. The multiple rises
 * while the follower acknowledges less than twice the bytes that are written, and falls otherwise. For
 * example, with commits of 2 ms, the delay grows to 6 ms within three seconds. This needs no estimate of the
 * cluster's capacity, and limits no rate: writes that arrive during the delay join the batch.
 *
 * Invariants:
 * - A write is delayed by at most `MAX_FACTOR` commit times, and by at most `MAX_DELAY_MS`.
 * - Only a follower that is new to this leader, was silent or needed a snapshot can cause a delay, and only
 *   while it acknowledges entries. It causes no more delay once it stays caught up, or its lag stops
 *   shrinking.
 */

import type { NodeId, RaftCore } from '../../raft/types.ts';
import type { Facts, PeerFacts } from '../condition/facts.ts';

const MAX_FACTOR = 3;
const FACTOR_RISE_PER_S = 1;
/**
 * The leader delays writes by a multiple of the commit time, to let a follower catch up. Once no follower
 * needs the delay, that multiple falls by this much per second. It falls more slowly than it rises: a
 * follower acknowledges in bursts, and one burst must not end the delay that the follower still needs.
 */
const FACTOR_FALL_PER_S = 0.5;
const MAX_DELAY_MS = 100;
const SMOOTHING = 0.1;
/**
 * A follower that has been silent for this long counts as returning: the leader may delay writes until it has
 * caught up. Shorter silences are normal, because each of Raft's quorum checks marks all followers as
 * inactive until they answer again.
 */
const AWAY_MS = 1_500;
/**
 * A returning follower must be caught up for this long before the leader stops tracking it. Until then, the
 * leader delays writes again if the follower falls behind, which it may while it still has old entries to
 * apply.
 */
const IN_WINDOW_MS = 10_000;
/**
 * The leader gives up delaying writes for a follower if that follower's lag has not fallen to a new low for
 * this long.
 */
const PATIENCE_MS = 30_000;

interface CatchUpThrottleOptions {
  readonly raft: Pick<RaftCore, 'term' | 'commitIndex'>;
  readonly log: { bytesAfter(index: number): number };
  /** A follower that lacks no more committed bytes than this is caught up. */
  readonly windowBytes: number;
}

/** The progress of a follower that was away and is catching up, as of the last `update`. */
interface CatchUp {
  match: number;
  lagBytes: number;
  lowestLagBytes: number;
  inWindowMs: number;
  futileMs: number;
}

export class CatchUpThrottle {
  readonly #options: CatchUpThrottleOptions;
  /**
   * The followers that the last `update` saw in this term. Any other follower is new to this leader, and is
   * treated like one that was away.
   */
  #known: readonly NodeId[] = [];
  readonly #returning = new Map<NodeId, CatchUp>();
  #term = 0;
  #appliedBytes = 0;
  #commitMs = 0;
  #factor = 0;

  constructor(options: CatchUpThrottleOptions) {
    this.#options = options;
  }

  get isActive(): boolean {
    return this.#factor > 0;
  }

  /** How long the oldest queued write waits before its batch is proposed. */
  get delayMs(): number {
    return Math.min(MAX_DELAY_MS, this.#factor * this.#commitMs);
  }

  /** Records the time from the proposal of a batch to its result. */
  recordCommit(ms: number): void {
    this.#commitMs += SMOOTHING * (Math.min(ms, MAX_DELAY_MS) - this.#commitMs);
  }

  /**
   * Raises the delay of writes if a returning follower catches up too slowly, and otherwise lowers it. Called
   * about once a second, with the bytes applied since startup.
   */
  update(elapsedMs: number, appliedBytes: number, followers: Facts['peers']): void {
    const { raft, log } = this.#options;
    const { term, commitIndex: commit } = raft;
    const writtenBytes = appliedBytes - this.#appliedBytes;
    this.#appliedBytes = appliedBytes;
    if (term !== this.#term || followers.length === 0) {
      this.#term = term;
      this.#factor = 0;
      this.#known = [];
      this.#returning.clear();
    }
    let needsHelp = false;
    for (const peer of followers) {
      const lagBytes = Math.max(0, log.bytesAfter(peer.match) - log.bytesAfter(commit));
      if (this.#track(peer, elapsedMs, lagBytes, writtenBytes)) needsHelp = true;
    }
    this.#known = followers.map(({ id }) => id);
    const factor = this.#factor + ((needsHelp ? FACTOR_RISE_PER_S : -FACTOR_FALL_PER_S) * elapsedMs) / 1_000;
    this.#factor = Math.max(0, Math.min(MAX_FACTOR, factor));
  }

  /**
   * Updates a follower's progress. Returns true if the follower was away and is catching up too slowly, that
   * is, it acknowledges less than twice the bytes that are written.
   */
  #track(peer: PeerFacts, elapsedMs: number, lagBytes: number, writtenBytes: number): boolean {
    const { id, match, silentMs, state } = peer;
    if (!this.#known.includes(id) || silentMs >= AWAY_MS || state === 'snapshot') {
      const lowestLagBytes = Number.POSITIVE_INFINITY;
      this.#returning.set(id, { match, lagBytes, lowestLagBytes, inWindowMs: 0, futileMs: 0 });
      return false;
    }
    const catchUp = this.#returning.get(id);
    if (catchUp === undefined) return false;
    const isInWindow = lagBytes <= this.#options.windowBytes;
    const isSlow = match > catchUp.match && catchUp.lagBytes - lagBytes < writtenBytes;
    if (isInWindow) catchUp.inWindowMs += elapsedMs;
    else catchUp.futileMs = lagBytes < catchUp.lowestLagBytes ? 0 : catchUp.futileMs + elapsedMs;
    catchUp.lowestLagBytes = Math.min(catchUp.lowestLagBytes, lagBytes);
    catchUp.match = match;
    catchUp.lagBytes = lagBytes;
    if (catchUp.inWindowMs >= IN_WINDOW_MS || catchUp.futileMs >= PATIENCE_MS) this.#returning.delete(id);
    return isSlow && !isInWindow;
  }
}
