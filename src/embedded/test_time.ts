/**
 * The time of a store in memory, which a test can advance.
 *
 * Invariant: only the wall clock jumps, as after a sleep of the machine, so no pending call times out.
 */
import { invalidArgument } from '../foundation/errors.ts';
import type { Clock } from '../foundation/ports.ts';

/** About 300 years. */
const MAX_OFFSET_MS = 1e13;

interface FollowingNode {
  readonly storeTimeMs: number;
  followClock(): Promise<void>;
}

export class TestTime {
  readonly clock: Clock;
  readonly #real: Clock;
  /** The sum of all advances. */
  #offsetMs = 0;
  /**
   * The store clock may lead the wall clock: by a millisecond, or by years if a test has set `Date` back. An
   * advance must then also add that gap. It is kept apart from `#offsetMs`, and never lifts the wall clock
   * above the time that the advance has reached, which runs on as `#reachedMs` plus the monotonic clock.
   * Otherwise the store would be years ahead once the test restores `Date`.
   */
  #gapMs = 0;
  #reachedMs = 0;

  constructor(real: Clock) {
    this.#real = real;
    this.clock = { wallMs: () => this.#wallMs(), monotonicMs: real.monotonicMs };
  }

  /**
   * Moves the node's store clock forward by `ms`, and resolves when all that fell due has expired.
   * @throws KvError INVALID_ARGUMENT
   */
  async advance(ms: number, node: FollowingNode): Promise<void> {
    const maxMs = MAX_OFFSET_MS - this.#offsetMs;
    if (typeof ms !== 'number' || !(ms >= 0 && ms <= maxMs))
      throw invalidArgument(
        `advanceTime takes milliseconds from 0 to ${maxMs}; got the ${typeof ms} ${String(ms)}`,
      );
    const endMs = node.storeTimeMs + ms;
    this.#offsetMs += Math.ceil(ms);
    await node.followClock();
    while (node.storeTimeMs < endMs) {
      const targetMs = Math.max(Math.ceil(endMs), this.#wallMs() + 1);
      this.#gapMs = targetMs - (this.#real.wallMs() + this.#offsetMs);
      this.#reachedMs = targetMs - this.#real.monotonicMs();
      await node.followClock();
    }
  }

  #wallMs(): number {
    const wallMs = this.#real.wallMs() + this.#offsetMs;
    const missingMs = Math.round(this.#reachedMs + this.#real.monotonicMs()) - wallMs;
    return wallMs + Math.max(0, Math.min(this.#gapMs, missingMs));
  }
}
