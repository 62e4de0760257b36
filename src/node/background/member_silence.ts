/**
 * Tracks on the leader how long each member has been unresponsive.
 *
 * Invariant: only time that this node observed counts. The counters reset with each term. A process pause or
 * stall adds at most `MAX_STEP_MS`, because the members may have responded meanwhile or been paused too.
 */
import type { NodeId, RaftStatus } from '../../raft/types.ts';

/** Maximum time that one update adds. Updates run several times a second. */
const MAX_STEP_MS = 1_000;

export class MemberSilence {
  #term = 0;
  #tenureMs = 0;
  #updatedAtMs = 0;
  readonly #silentMs = new Map<NodeId, number>();

  /** How long this node had been leader in its term at the last update. */
  get tenureMs(): number {
    return this.#tenureMs;
  }

  /**
   * Returns how long a member has been silent, in milliseconds. 0 if it is new or was active at the last
   * update.
   */
  silentMsOf(id: NodeId): number {
    return this.#silentMs.get(id) ?? 0;
  }

  /** Updates the counters. Call several times a second on the leader. */
  update({ term, progress }: Pick<RaftStatus, 'term' | 'progress'>, nowMs: number): void {
    if (term !== this.#term) {
      this.#term = term;
      this.#tenureMs = 0;
      this.#silentMs.clear();
      this.#updatedAtMs = nowMs;
    }
    const stepMs = Math.min(nowMs - this.#updatedAtMs, MAX_STEP_MS);
    this.#updatedAtMs = nowMs;
    this.#tenureMs += stepMs;
    for (const id of this.#silentMs.keys())
      if (!progress.some((peer) => peer.id === id)) this.#silentMs.delete(id);
    for (const { id, recentlyActive } of progress)
      this.#silentMs.set(id, recentlyActive ? 0 : this.silentMsOf(id) + stepMs);
  }
}
