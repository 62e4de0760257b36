/**
 * An event loop in virtual time, which replaces the timers and clocks of Node.js in this process. The product
 * therefore runs on its real ports, with whatever they do to a delay.
 *
 * Two months have 50 million ticks of 100 ms. To afford them, the loop has a beat: an interval, or a delay of
 * 200 ms or more, ends at the first beat after its deadline. No timer fires early.
 *
 * Invariants:
 * - A step is one callback with all its ticks and microtasks. Time advances only between steps.
 * - A delay that Node.js would overflow throws.
 */
import { performance } from 'node:perf_hooks';
import { scheduler } from 'node:timers/promises';
import { MAX_TIMER_MS } from '../../../src/foundation/ports.ts';
import { work } from './work_count.ts';

export const MINUTE_MS = 60_000;
export const HOUR_MS = 60 * MINUTE_MS;
export const DAY_MS = 24 * HOUR_MS;

/** Seconds since 1970 pass 2^31 on the 19th day. The lower 32 bits of the milliseconds wrap with them. */
const START_WALL_MS = Date.UTC(2038, 0, 1);
const MIN_SLOWED_MS = 200;
/** Node.js drains ticks and microtasks between the immediates of one turn, so a step needs no turn. */
const STEPS_PER_TURN = 256;
const realImmediate = setImmediate;

class Timer {
  readonly run: () => void;
  readonly intervalMs: number | undefined;
  atMs = 0;
  /** The queue is a ring in the order of deadlines. A timer outside it points to itself. */
  previous: Timer = this;
  next: Timer = this;

  constructor(run: () => void, intervalMs?: number) {
    this.run = run;
    this.intervalMs = intervalMs;
  }

  insertAfter(other: Timer): void {
    this.previous = other;
    this.next = other.next;
    other.next.previous = this;
    other.next = this;
  }

  cancel(): void {
    this.previous.next = this.next;
    this.next.previous = this.previous;
    this.previous = this;
    this.next = this;
  }

  unref(): this {
    return this;
  }
}

function checkedDelay(delayMs: number): number {
  if (!(delayMs <= MAX_TIMER_MS))
    throw new RangeError(`timer overflow: Node.js would turn a delay of ${delayMs} ms into 1 ms`);
  return Math.max(1, delayMs);
}

export class EventLoop {
  nowMs = 0;
  /** At 0, timers keep their pace. */
  beatMs = 0;
  #longestStep = 0;
  readonly #timers = new Timer(() => undefined);
  readonly #immediates = new Timer(() => undefined);

  /** Takes over for the rest of the process. REQUIRES: the product is imported later. */
  install(): void {
    const cancel = (timer: Timer | undefined): void => timer?.cancel();
    Object.assign(globalThis, {
      setTimeout: (run: () => void, ms = 0) => this.#arm(new Timer(run), checkedDelay(ms)),
      setInterval: (run: () => void, ms = 0) => this.#arm(new Timer(run, ms), checkedDelay(ms)),
      setImmediate: (run: () => void) => this.#soon(run),
      clearTimeout: cancel,
      clearInterval: cancel,
      clearImmediate: cancel,
    });
    scheduler.yield = () => new Promise((resolve) => this.#soon(resolve));
    Date.now = () => START_WALL_MS + Math.floor(this.nowMs);
    performance.now = () => this.nowMs;
  }

  get timerCount(): number {
    let count = 0;
    for (let timer = this.#timers.next; timer !== this.#timers; timer = timer.next) count++;
    return count;
  }

  /** Returns the work of the longest step since the last call. */
  takeLongestStep(): number {
    const longest = this.#longestStep;
    this.#longestStep = 0;
    return longest;
  }

  /** Waits for exactly this time, whatever the beat. */
  until(atMs: number): Promise<void> {
    return new Promise((resolve) => this.#insert(new Timer(resolve), Math.max(atMs, this.nowMs)));
  }

  sleep(delayMs: number): Promise<void> {
    return this.until(this.nowMs + delayMs);
  }

  /** Runs steps until `body` settles. */
  async run<T>(body: () => Promise<T>): Promise<T> {
    let isOver = false;
    const step = (): void => void (isOver || this.#step());
    const turn = (): void => {
      for (let left = STEPS_PER_TURN; left > 0; left--) realImmediate(step);
      if (!isOver) realImmediate(turn);
    };
    turn();
    try {
      return await body();
    } finally {
      isOver = true;
    }
  }

  #step(): void {
    this.#longestStep = Math.max(this.#longestStep, work.count);
    work.count = 0;
    const isImmediate = this.#immediates.next !== this.#immediates;
    const timer = isImmediate ? this.#immediates.next : this.#timers.next;
    if (timer === this.#timers) return;
    // A lone interval of this length keeps the process alive while real I/O, such as an import, is awaited.
    if (timer.intervalMs === MAX_TIMER_MS && timer.next === this.#timers) return;
    timer.cancel();
    if (!isImmediate) this.nowMs = timer.atMs;
    if (timer.intervalMs !== undefined) this.#arm(timer, Math.max(1, timer.intervalMs));
    timer.run();
  }

  #soon(run: () => void): Timer {
    const timer = new Timer(run);
    timer.insertAfter(this.#immediates.previous);
    return timer;
  }

  #arm(timer: Timer, delayMs: number): Timer {
    const { beatMs } = this;
    const dueMs = this.nowMs + delayMs;
    const isSlowed = beatMs > 0 && (timer.intervalMs !== undefined || delayMs >= MIN_SLOWED_MS);
    this.#insert(timer, isSlowed ? Math.ceil(dueMs / beatMs) * beatMs : dueMs);
    return timer;
  }

  #insert(timer: Timer, atMs: number): void {
    let before = this.#timers.previous;
    while (before !== this.#timers && before.atMs > atMs) before = before.previous;
    timer.atMs = atMs;
    timer.insertAfter(before);
  }
}
