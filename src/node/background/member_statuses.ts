/**
 * The statuses of all members, as the leader hears them: asked for once a second, for everything that it decides by them.
 *
 * Invariants: one question is under way at most; what was heard longer than STALE_MS ago is not believed.
 */
import type { Clock } from '../../ports.ts';
import type { NodeStatus } from '../../wire/messages/messages.ts';

const ASK_MS = 1_000;
const STALE_MS = 5_000;

export interface MemberStatusesOptions {
  readonly clock: Clock;
  /** The statuses of all members that answer, this one's among them. */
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

  /** Of those that have answered lately. */
  get recent(): readonly NodeStatus[] {
    const nowMs = this.#options.clock.monotonicMs();
    return this.#heard === undefined || nowMs - this.#heard.atMs > STALE_MS ? [] : this.#heard.statuses;
  }

  /** Called several times a second while this node leads. */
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
