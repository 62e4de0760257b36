/**
 * Ports for one node whose timers can be paused, as with SIGSTOP: no callback runs until the node resumes.
 * Timers can also be sped up, turning seconds into milliseconds.
 */
import type { Ports, TimerHandle, Timers } from '../../src/foundation/ports.ts';
import { testPorts } from '../support/virtual_time.ts';

/** Shorter delays are not sped up, which leaves Raft ticks unchanged. */
const SPEEDUP_THRESHOLD_MS = 100;

export class PausablePorts implements Ports {
  /** The error of this node's wall clock. */
  wallOffsetMs = 0;
  readonly clock = { ...testPorts.clock, wallMs: (): number => testPorts.clock.wallMs() + this.wallOffsetMs };
  readonly random = testPorts.random;
  readonly timers: Timers;
  #paused = false;
  /**
   * Callbacks that became due during the pause, in order. Each interval fires only once, as in a real
   * process.
   */
  readonly #dueCallbacks = new Set<() => void>();

  /** @param hurry divisor for delays of at least `SPEEDUP_THRESHOLD_MS` */
  constructor(hurry = 1) {
    const { timers } = testPorts;
    const hurried = (ms: number): number => (ms < SPEEDUP_THRESHOLD_MS ? ms : Math.max(1, ms / hurry));
    const awake = (run: () => void) => (): void => {
      if (this.#paused) this.#dueCallbacks.add(run);
      else run();
    };
    const cancellable = (handle: TimerHandle, run: () => void): TimerHandle => ({
      cancel: () => {
        handle.cancel();
        this.#dueCallbacks.delete(run);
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
    this.#paused = true;
  }

  wake(): void {
    this.#paused = false;
    const due = [...this.#dueCallbacks];
    this.#dueCallbacks.clear();
    for (const run of due) run();
  }
}
