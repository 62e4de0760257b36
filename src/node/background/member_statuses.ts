/**
 * Polls all members' statuses once a second and caches them for the leader's background tasks.
 *
 * Invariants:
 * - At most one poll is in flight.
 * - Results older than `STALE_MS` are ignored.
 */
import type { Clock } from '../../ports.ts';
import type { NodeStatus } from '../../wire/messages/messages.ts';

const ASK_MS = 1_000;
const STALE_MS = 5_000;

export interface MemberStatusesOptions {
  readonly clock: Clock;
  /** Fetches the statuses of all reachable members, including this node. */
  readonly ask: () => Promise<readonly NodeStatus[]>;
}

export class MemberStatuses {
  readonly #options: MemberStatusesOptions;
  #asking = false;
  #askedMs = Number.NEGATIVE_INFINITY;
  #heard: { readonly atMs: number; readonly statuses: readonly NodeStatus[] } | undefined;

  constructor(options: MemberStatusesOptions) {
    this.#options = options;
  }

  /** The statuses from the last poll, or an empty list if they are stale. */
  get recent(): readonly NodeStatus[] {
    const nowMs = this.#options.clock.monotonicMs();
    return this.#heard === undefined || nowMs - this.#heard.atMs > STALE_MS ? [] : this.#heard.statuses;
  }

  /** Starts a poll if one is due. Called several times a second on the leader. */
  refresh(): void {
    const nowMs = this.#options.clock.monotonicMs();
    if (this.#asking || nowMs - this.#askedMs < ASK_MS) return;
    this.#asking = true;
    this.#askedMs = nowMs;
    void this.#ask().finally(() => {
      this.#asking = false;
    });
  }

  async #ask(): Promise<void> {
    const statuses = await this.#options.ask();
    this.#heard = { atMs: this.#options.clock.monotonicMs(), statuses };
  }
}
