/** What the leader knows about the members: their statuses, their silence and their replication lag. */
import type { Clock } from '../../foundation/ports.ts';
import type { NodeId, RaftStatus } from '../../raft/types.ts';
import type { NodeStatus } from '../../wire/messages/messages.ts';

const POLL_INTERVAL_MS = 1_000;
const STALE_MS = 5_000;

interface MemberStatusesOptions {
  readonly clock: Clock;
  /** Fetches the statuses of all reachable members, including this node. */
  readonly fetchStatuses: () => Promise<readonly NodeStatus[]>;
}

/**
 * Polls all members' statuses once a second and caches them for the leader's background tasks.
 *
 * Invariants:
 * - At most one poll is in flight.
 * - Results older than `STALE_MS` are ignored.
 */
export class MemberStatuses {
  readonly #options: MemberStatusesOptions;
  #polling = false;
  #lastPollMs = Number.NEGATIVE_INFINITY;
  #lastResult: { readonly atMs: number; readonly statuses: readonly NodeStatus[] } | undefined;

  constructor(options: MemberStatusesOptions) {
    this.#options = options;
  }

  /** The statuses from the last poll, or an empty list if they are stale. */
  get recent(): readonly NodeStatus[] {
    const nowMs = this.#options.clock.monotonicMs();
    return this.#lastResult === undefined || nowMs - this.#lastResult.atMs > STALE_MS
      ? []
      : this.#lastResult.statuses;
  }

  /** Starts a poll if one is due. Called several times a second on the leader. */
  refresh(): void {
    const nowMs = this.#options.clock.monotonicMs();
    if (this.#polling || nowMs - this.#lastPollMs < POLL_INTERVAL_MS) return;
    this.#polling = true;
    this.#lastPollMs = nowMs;
    void this.#poll().finally(() => {
      this.#polling = false;
    });
  }

  async #poll(): Promise<void> {
    const statuses = await this.#options.fetchStatuses();
    this.#lastResult = { atMs: this.#options.clock.monotonicMs(), statuses };
  }
}

/** Maximum time that one update adds. Updates run several times a second. */
const MAX_STEP_MS = 1_000;

/**
 * Tracks on the leader how long each member has been unresponsive.
 *
 * Invariant: only time that this node observed counts. The counters reset with each term. A process pause or
 * stall adds at most `MAX_STEP_MS`, because the members may have responded meanwhile or been paused too.
 */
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

/** The same lag that Raft allows when promoting a learner (raft/leader.ts). */
const MAX_LAG_ENTRIES = 1_024;

/** Decides whether a member is close enough to the end of the leader's log not to delay commits. */
export function isCaughtUp(
  { lastIndex }: Pick<RaftStatus, 'lastIndex'>,
  { match, state }: RaftStatus['progress'][number],
): boolean {
  return state === 'replicate' && lastIndex - match <= MAX_LAG_ENTRIES;
}
