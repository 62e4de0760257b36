/**
 * The time of a store in memory, which a test can advance.
 *
 * Invariant: only the wall clock jumps, as after a sleep of the machine, so no pending call times out.
 */
import { invalidArgument, KvError } from '../foundation/errors.ts';
import type { Clock } from '../foundation/ports.ts';

/** About 300 years. */
const MAX_OFFSET_MS = 1e13;

export class TestTime {
  readonly clock: Clock;
  #offsetMs = 0;

  constructor({ wallMs, monotonicMs }: Clock) {
    this.clock = { wallMs: () => wallMs() + this.#offsetMs, monotonicMs };
  }

  /** @throws KvError INVALID_ARGUMENT */
  advance(ms: number): void {
    const maxMs = MAX_OFFSET_MS - this.#offsetMs;
    if (typeof ms !== 'number' || !(ms >= 0 && ms <= maxMs))
      throw invalidArgument(
        `advanceTime takes milliseconds from 0 to ${maxMs}; got the ${typeof ms} ${String(ms)}`,
      );
    this.#offsetMs += Math.ceil(ms);
  }
}

export async function refuseAdvance(): Promise<void> {
  throw new KvError(
    'UNSUPPORTED',
    'advanceTime needs open({ memory: true }), because stored data would keep that time',
  );
}
