/**
 * Runs a node's background jobs (jobs.ts). Jobs with the same interval share one timer, and form one task.
 *
 * An idle embedded store should not wake its process many times a second, so its node may sleep. One slow
 * timer then replaces the others and runs all tasks, at the latest when a key or lease is due to expire
 * (sleeper.ts). New work, such as a put, wakes the node and restarts the normal timers.
 *
 * Invariants:
 * - A job that returns a promise does not run again before that promise has settled.
 * - Sleep only delays the tasks. It never leaves one out.
 * - Every timer here is periodic, so that an application's tests with fake timers cannot stop the node. For
 *   periodic timers, the production ports use the timer functions that they saved at their creation. A node
 *   that wakes while fake timers are installed therefore keeps running after they are removed.
 */
import type { Logger } from '../../foundation/observability/logger.ts';
import type { Ports, TimerHandle, Timers } from '../../foundation/ports.ts';
import type { MaybePromise } from '../../foundation/record.ts';

/**
 * An idle node replaces its background jobs' timers with one slow timer only if nothing is due for at least
 * this long. A shorter break would save too few wake-ups.
 */
const MIN_SLEEP_MS = 1_000;

export interface Job {
  readonly everyMs: number;
  readonly when: (() => boolean) | undefined;
  readonly run: () => unknown;
  /**
   * The least pause between the end of one run of this job and the start of the next. The first run also
   * waits this long after the node starts.
   */
  readonly restMs?: number;
  /**
   * Whether the job runs on `NodeOptions.guardedTimers`, so that an exception in it does not end the process.
   */
  readonly isGuarded?: boolean;
  /** The warning to log if the promise that `run` returns is rejected. */
  readonly failure?: string;
}

interface Host {
  readonly ports: Ports;
  readonly guardedTimers?: Timers | undefined;
  readonly logger: Logger;
}

/** The background jobs that share one timer. `run` runs them one after another. */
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
  /**
   * Whether the background jobs may run less often: no work is pending, and no entry was applied since the
   * last call.
   */
  isIdle(): boolean;
  /** Returns how long the background jobs may go without running, as until the next expiry. Never rejects. */
  sleepMs(): MaybePromise<number>;
  /** Registers `wake` to be called when work arrives. Undefined removes the callback. */
  notifyOfWork(wake: (() => void) | undefined): void;
}

export class PeriodicTasks {
  readonly #tasks: readonly PeriodicTask[];
  readonly #timers: Timers;
  readonly #sleeper: Sleeper | undefined;
  #handles: TimerHandle[] = [];
  /**
   * A token for the current idle period, in which one slow timer runs all jobs. Waking the node clears it. A
   * delayed callback compares its own token with this one, to detect that the node has woken meanwhile.
   */
  #sleep: object | undefined;

  /** Starts the jobs' timers. With a `sleeper`, one slow timer replaces them while the node is idle. */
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

  /**
   * If the node is idle for long enough, replaces the jobs' timers with one slow timer. If it is not, calls
   * the callback `otherwise`. The slow timer's interval depends on when the next key expires, which may take
   * a disk read. The current timers keep running until that read ends.
   */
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
