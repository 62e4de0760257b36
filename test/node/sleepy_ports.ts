/**
 * Ports for one node whose timers can be paused, as with SIGSTOP: no callback runs until the node resumes.
 * Timers can also be sped up, turning seconds into milliseconds.
 */
import type { Ports, TimerHandle, Timers } from '../../src/ports.ts';
import { testPorts } from '../virtual_time.ts';

/** Shorter delays are not sped up, which leaves Raft ticks unchanged. */
const HURRY_FROM_MS = 100;

export class SleepyPorts implements Ports {
  readonly clock = testPorts.clock;
  readonly random = testPorts.random;
  readonly timers: Timers;
  #asleep = false;
  /**
   * Callbacks that became due during the pause, in order. Each interval fires only once, as in a real
   * process.
   */
  readonly #due = new Set<() => void>();

  /** @param hurry divisor for delays of at least `HURRY_FROM_MS` */
  constructor(hurry = 1) {
    const { timers } = testPorts;
    const hurried = (ms: number): number => (ms < HURRY_FROM_MS ? ms : Math.max(1, ms / hurry));
    const awake = (run: () => void) => (): void => {
      if (this.#asleep) this.#due.add(run);
      else run();
    };
    const cancellable = (handle: TimerHandle, run: () => void): TimerHandle => ({
      cancel: () => {
        handle.cancel();
        this.#due.delete(run);
      },
    });
    this.timers = {
      after: (delayMs, run) => cancellable(timers.after(hurried(delayMs), awake(run)), run),
      every: (intervalMs, run) => cancellable(timers.every(hurried(intervalMs), awake(run)), run),
      soon: (run) => timers.soon(awake(run)),
      afterIo: (run) => timers.afterIo(awake(run)),
    };
  }

  sleep(): void {
    this.#asleep = true;
  }

  wake(): void {
    this.#asleep = false;
    const due = [...this.#due];
    this.#due.clear();
    for (const run of due) run();
  }
}
