/**
 * A simulated process, such as a client or one incarnation of a node. It provides the ports and is running,
 * paused or dead.
 *
 * Invariants:
 * - A dead process runs no more callbacks.
 * - A paused process (SIGSTOP) runs none until resumed. Overdue events then run immediately and in order, and
 *   an overdue interval fires once.
 * - A throttled process runs for one slice at a time, and is as if paused in between.
 * - The monotonic clock advances during a pause, like CLOCK_MONOTONIC.
 * - The process's clock advances `rate` milliseconds per virtual millisecond, and its timers follow that
 *   clock.
 */
import type { Clock, Ports, TimerHandle, Timers } from '../../foundation/ports.ts';
import type { EventOwner, ScheduledEvent, Scheduler } from './scheduler.ts';
import type { SeededRandom } from './seeded_random.ts';

/** 2026-01-01T00:00:00Z: when every simulated world begins. */
export const SIM_EPOCH_MS = 1_767_225_600_000;

/** About one step of a call, so that a throttled process needs several slices for a call. */
const SLICE_MS = 1;

const resolvedPromise = Promise.resolve();

/** A machine's wall and monotonic clocks. Unlike timers, they survive restarts of the node. */
export class MachineClock implements Clock {
  readonly #scheduler: Scheduler;
  #rate = 1;
  #sinceMs = 0;
  #monotonicBaseMs: number;
  #wallBaseMs: number;

  /** @param bootedMs The initial reading of the monotonic clock. */
  constructor(scheduler: Scheduler, bootedMs: number) {
    this.#scheduler = scheduler;
    this.#sinceMs = scheduler.nowMs;
    this.#monotonicBaseMs = bootedMs;
    this.#wallBaseMs = SIM_EPOCH_MS + scheduler.nowMs;
  }

  get rate(): number {
    return this.#rate;
  }

  wallMs(): number {
    return Math.floor(this.#wallBaseMs + (this.#scheduler.nowMs - this.#sinceMs) * this.#rate);
  }

  monotonicMs(): number {
    return this.#monotonicBaseMs + (this.#scheduler.nowMs - this.#sinceMs) * this.#rate;
  }

  /** How far the wall clock is ahead of virtual time. */
  get offsetMs(): number {
    return this.wallMs() - Math.floor(SIM_EPOCH_MS + this.#scheduler.nowMs);
  }

  /** Steps the wall clock to `offsetMs` from virtual time, and sets the rate of both clocks. */
  set(change: { readonly offsetMs?: number | undefined; readonly rate?: number | undefined }): void {
    const { nowMs } = this.#scheduler;
    const elapsedMs = (nowMs - this.#sinceMs) * this.#rate;
    this.#monotonicBaseMs += elapsedMs;
    this.#wallBaseMs =
      change.offsetMs === undefined ? this.#wallBaseMs + elapsedMs : SIM_EPOCH_MS + nowMs + change.offsetMs;
    this.#sinceMs = nowMs;
    if (change.rate !== undefined) this.#rate = change.rate;
  }
}

export class SimProcess implements EventOwner {
  readonly lane: string;
  readonly ports: Ports;
  readonly random: SeededRandom;
  alive = true;
  paused = false;
  throttled = false;
  /** The CPU time of the process. Only a busy application uses any. */
  cpuMs = 0;
  readonly #scheduler: Scheduler;
  readonly #clock: MachineClock;
  /** Events that became due while the process was paused. */
  #deferred: ScheduledEvent[] = [];

  constructor(lane: string, scheduler: Scheduler, clock: MachineClock, random: SeededRandom) {
    this.lane = lane;
    this.random = random;
    this.#scheduler = scheduler;
    this.#clock = clock;
    const timers: Timers = {
      after: (delayMs, run) => this.#timer(delayMs, run),
      every: (intervalMs, run) => this.#interval(intervalMs, run),
      soon: (run) => {
        void resolvedPromise.then(() => {
          if (this.alive) run();
        });
      },
      afterIo: (run) => void scheduler.after(0, run, this),
    };
    this.ports = { clock, timers, random };
  }

  /**
   * Schedules an event, such as an I/O completion, after `delayMs` of virtual time, regardless of the clock
   * rate.
   */
  after(delayMs: number, run: () => void): ScheduledEvent {
    return this.#scheduler.after(delayMs, run, this);
  }

  /** Resolves after `delayMs` on this process's clock. Never resolves if the process dies first. */
  sleep(delayMs: number): Promise<void> {
    return new Promise((resolve) => {
      this.#timer(delayMs, resolve);
    });
  }

  hold(event: ScheduledEvent): void {
    this.#deferred.push(event);
  }

  /** Simulates SIGSTOP. */
  pause(): void {
    this.paused = true;
  }

  /** Simulates SIGCONT. Overdue events run immediately, in order. */
  resume(): void {
    if (!this.paused) return;
    this.paused = false;
    this.#runDeferred();
  }

  /**
   * Lets the process run for only one part in `factor` of the time, as a CPU quota does. Returns a function
   * that ends this.
   * @param isBusy Whether the rest of the time goes to an application in the process, and is CPU time.
   */
  throttle(factor: number, sliceMs = SLICE_MS, isBusy = false): () => void {
    let next: ScheduledEvent | undefined;
    let sinceMs = 0;
    const setThrottled = (throttled: boolean): void => {
      if (isBusy && this.throttled) this.cpuMs += this.#scheduler.nowMs - sinceMs;
      sinceMs = this.#scheduler.nowMs;
      this.throttled = throttled;
      if (!throttled) this.#runDeferred();
    };
    const turn = (): void => {
      setThrottled(!this.throttled);
      if (this.alive) next = this.#scheduler.after(sliceMs * (this.throttled ? factor - 1 : 1), turn);
    };
    turn();
    return () => {
      if (next !== undefined) next.run = undefined;
      setThrottled(false);
    };
  }

  #runDeferred(): void {
    const deferred = this.#deferred;
    this.#deferred = [];
    for (const event of deferred) {
      this.#scheduler.after(
        0,
        () => {
          const { run } = event;
          event.run = undefined;
          run?.();
        },
        this,
      );
    }
  }

  kill(): void {
    this.alive = false;
    this.#deferred = [];
  }

  #timer(delayMs: number, run: () => void): TimerHandle {
    // As in Node.js, the minimum delay is one millisecond.
    const event = this.#scheduler.after(Math.max(1, delayMs) / this.#clock.rate, run, this);
    return {
      cancel: () => {
        event.run = undefined;
      },
    };
  }

  #interval(intervalMs: number, run: () => void): TimerHandle {
    let event: ScheduledEvent | undefined;
    let cancelled = false;
    const arm = (): void => {
      event = this.#scheduler.after(Math.max(1, intervalMs) / this.#clock.rate, fire, this);
    };
    const fire = (): void => {
      arm();
      run();
    };
    arm();
    return {
      cancel: () => {
        if (cancelled) return;
        cancelled = true;
        if (event !== undefined) event.run = undefined;
      },
    };
  }
}
