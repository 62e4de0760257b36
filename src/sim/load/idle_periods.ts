/**
 * Idle periods in which most clients make no calls. Idle virtual time is nearly free, so they let a run cover
 * slow effects: lease expiry, long pauses, clock drift, idle sessions and compaction.
 *
 * Invariants:
 * - Each period starts at a call count, not at a time, so all of them occur however fast the calls are.
 * - Their durations add up to `totalMs`.
 */
import type { SeededRandom } from '../core/seeded_random.ts';

/** Maximum number of idle periods per run. */
const MAX_IDLE_PERIODS = 8;
/** Probability that a client makes its next call during an idle period. */
const EARLY_WAKE_CHANCE = 0.25;

export class IdlePeriods {
  /** Upcoming idle periods, sorted so that the next one is last. */
  readonly #upcoming: { readonly afterCalls: number; readonly forMs: number }[];
  #calls = 0;
  #untilMs = Number.NEGATIVE_INFINITY;

  constructor(totalMs: number, ops: number, random: SeededRandom) {
    const count = totalMs > 0 ? random.int(2, MAX_IDLE_PERIODS) : 0;
    const shares = Array.from({ length: count }, () => 0.1 + random.next());
    const sum = shares.reduce((a, b) => a + b, 0);
    this.#upcoming = shares
      .map((share) => ({ afterCalls: random.int(1, Math.max(1, ops - 1)), forMs: (totalMs * share) / sum }))
      .sort((a, b) => b.afterCalls - a.afterCalls);
  }

  /** Counts a call that is about to start, and begins any idle period that is due. */
  countCall(nowMs: number): void {
    this.#calls++;
    for (;;) {
      const next = this.#upcoming.at(-1);
      if (next === undefined || next.afterCalls > this.#calls) return;
      this.#upcoming.pop();
      this.#untilMs = Math.max(this.#untilMs, nowMs) + next.forMs;
    }
  }

  /** Returns how long a client waits before its next call, or 0 outside an idle period. */
  quietMs(nowMs: number, random: SeededRandom): number {
    const leftMs = this.#untilMs - nowMs;
    if (leftMs <= 0) return 0;
    return random.chance(EARLY_WAKE_CHANCE) ? leftMs * random.next() : leftMs;
  }
}
