/**
 * Runs a node's background jobs (jobs.ts), with one timer for each interval.
 * While the node has nothing to do it may sleep.
 * One slow timer then runs all the tasks, at the latest when something is due.
 *
 * Invariants:
 * - A job that returns a promise does not run again before that has settled.
 * - Sleep only delays the tasks. It never leaves one out.
 * - Every timer is periodic, because the real ports take those from the timers that were in force at their
 *   creation. A node that wakes under a test's fake timers thus keeps running when they are removed.
 */
import type { Logger } from '../../foundation/observability/logger.ts';
import type { Ports, TimerHandle, Timers } from '../../foundation/ports.ts';
import type { MaybePromise } from '../../foundation/record.ts';

/** A shorter sleep saves too little. */
const MIN_SLEEP_MS = 1_000;

export interface Job {
  readonly everyMs: number;
  readonly when: (() => boolean) | undefined;
  readonly run: () => unknown;
  /** The least time from the start of the node or the end of a run to the next run. */
  readonly restMs?: number;
  /** Whether an exception leaves the process alive (`NodeOptions.guardedTimers`). */
  readonly isGuarded?: boolean;
  /** The warning for a promise that rejects. */
  readonly failure?: string;
}

interface Host {
  readonly ports: Ports;
  readonly guardedTimers?: Timers | undefined;
  readonly logger: Logger;
}

/** The jobs of one timer. */
interface PeriodicTask {
  readonly timers: Timers;
  readonly intervalMs: number;
  readonly run: () => void;
}

function tasksOf(
  jobs: readonly Job[],
  { ports, guardedTimers = ports.timers, logger }: Host,
): PeriodicTask[] {
  const runnerOf = ({ when, run, restMs = 0, failure = 'a background job failed; retrying' }: Job) => {
    let dueMs = restMs && ports.clock.monotonicMs() + restMs;
    return (): void => {
      if (when?.() === false || (dueMs > 0 && ports.clock.monotonicMs() < dueMs)) return;
      const result = run();
      if (!(result instanceof Promise)) return;
      dueMs = Number.POSITIVE_INFINITY;
      void result
        .catch((error: unknown) => logger.warn(failure, { error }))
        .then(() => {
          dueMs = restMs && ports.clock.monotonicMs() + restMs;
        });
    };
  };
  const sharesTimer = (a: Job) => (b: Job) => a.everyMs === b.everyMs && a.isGuarded === b.isGuarded;
  return jobs
    .filter((job) => jobs.find(sharesTimer(job)) === job)
    .map((first) => {
      const runners = jobs.filter(sharesTimer(first)).map(runnerOf);
      const run = (): void => {
        for (const runner of runners) runner();
      };
      return { timers: first.isGuarded ? guardedTimers : ports.timers, intervalMs: first.everyMs, run };
    });
}

export interface Sleeper {
  /** Whether nothing needs the tasks' intervals, and nothing was done since the last call. */
  isIdle(): boolean;
  /** Returns how long the node may sleep. Never rejects. */
  sleepMs(): MaybePromise<number>;
  /** Has `wake` called when work arrives, or stops that. */
  notifyOfWork(wake: (() => void) | undefined): void;
}

export class PeriodicTasks {
  readonly #tasks: readonly PeriodicTask[];
  readonly #timers: Timers;
  readonly #sleeper: Sleeper | undefined;
  #handles: TimerHandle[] = [];
  /** Stands for the current sleep, whose length may still be unknown. */
  #sleep: object | undefined;

  /** Starts the tasks. Without `sleeper` they never sleep. */
  constructor(jobs: readonly Job[], host: Host, sleeper?: Sleeper) {
    this.#tasks = tasksOf(jobs, host);
    this.#timers = host.ports.timers;
    this.#sleeper = sleeper;
    this.#wake();
  }

  stop(): void {
    this.#sleep = undefined;
    this.#sleeper?.notifyOfWork(undefined);
    for (const handle of this.#handles.splice(0)) handle.cancel();
  }

  readonly #wake = (): void => {
    this.stop();
    this.#handles = this.#tasks.map(({ timers, intervalMs, run }) => timers.every(intervalMs, run));
    const sleeper = this.#sleeper;
    if (sleeper !== undefined)
      this.#handles.push(this.#timers.every(MIN_SLEEP_MS, () => this.#trySleep(sleeper)));
  };

  /** Leaves the running timers alone until the length of the sleep is known. */
  #trySleep(sleeper: Sleeper, otherwise?: () => void): void {
    if (!sleeper.isIdle()) return otherwise?.();
    const sleep = {};
    this.#sleep = sleep;
    sleeper.notifyOfWork(this.#wake);
    const begin = (sleepMs: number): void => {
      if (this.#sleep !== sleep) return;
      if (sleepMs >= MIN_SLEEP_MS) this.#sleepFor(sleeper, sleepMs);
      else if (otherwise !== undefined) otherwise();
      else sleeper.notifyOfWork(undefined);
    };
    const sleepMs = sleeper.sleepMs();
    if (sleepMs instanceof Promise) void sleepMs.then(begin);
    else begin(sleepMs);
  }

  #sleepFor(sleeper: Sleeper, sleepMs: number): void {
    for (const handle of this.#handles.splice(0)) handle.cancel();
    const round = (): void => {
      const sleep = this.#sleep;
      for (const { timers, run } of this.#tasks) timers.soon(() => this.#handles.length > 0 && run());
      this.#timers.soon(() => this.#sleep === sleep && this.#trySleep(sleeper, this.#wake));
    };
    this.#handles = [this.#timers.every(Math.ceil(sleepMs), round)];
  }
}
