/** Measures time that includes a sleep of the machine, during which the monotonic clock stands still. */
import type { Clock } from '../ports.ts';

export interface Moment {
  readonly monotonicMs: number;
  readonly wallMs: number;
}

export const momentOf = (clock: Clock): Moment => ({
  monotonicMs: clock.monotonicMs(),
  wallMs: clock.wallMs(),
});

/** Returns the longer of the two clocks' measures. A wall clock that jumps can only make it too long. */
export const elapsedMs = (clock: Clock, since: Moment): number =>
  Math.max(clock.monotonicMs() - since.monotonicMs, clock.wallMs() - since.wallMs);
