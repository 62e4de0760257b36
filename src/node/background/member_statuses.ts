/**
 * Polls all members' statuses once a second and caches them for the leader's background tasks.
 *
 * Invariants:
 * - At most one poll is in flight.
 * - Results older than `STALE_MS` are ignored.
 */
import type { Clock } from '../../foundation/ports.ts';
import type { NodeStatus } from '../../wire/messages/messages.ts';

const POLL_INTERVAL_MS = 1_000;
const STALE_MS = 5_000;

export interface MemberStatusesOptions {
  readonly clock: Clock;
  /** Fetches the statuses of all reachable members, including this node. */
  readonly fetchStatuses: () => Promise<readonly NodeStatus[]>;
}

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
