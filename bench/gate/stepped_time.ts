/**
 * Replaces the process's clocks and timers, so that time passes with the work. Under callgrind, real timers
 * would fire a hundred times as often for each operation, and every read would seem to wait for a disk.
 */
import { performance } from 'node:perf_hooks';

/** While no work advances the time, a millisecond passes at this interval. */
const IDLE_INTERVAL_MS = { starting: 1, working: 200 };

const real = { setInterval, clearInterval };
const timers = new Set<Timer>();
const wallOriginMs = Date.now();
let nowMs = performance.now();
let nextDueMs = Number.POSITIVE_INFINITY;
let idleTimer: NodeJS.Timeout | undefined;

/** How often a clock was read. */
export let clockReads = 0;

class Timer {
  readonly #run: () => void;
  readonly #delayMs: number;
  readonly #repeats: boolean;
  dueMs = 0;

  constructor(run: () => void, delayMs: number, repeats: boolean) {
    this.#run = run;
    this.#delayMs = Math.max(1, delayMs);
    this.#repeats = repeats;
    this.refresh();
  }

  refresh(): this {
    this.dueMs = nowMs + this.#delayMs;
    nextDueMs = Math.min(nextDueMs, this.dueMs);
    timers.add(this);
    return this;
  }

  fire(): void {
    if (this.#repeats) this.refresh();
    else timers.delete(this);
    this.#run();
  }

  ref(): this {
    return this;
  }

  unref(): this {
    return this;
  }
}

export function advance(ms: number): void {
  nowMs += ms;
  if (nowMs < nextDueMs) return;
  for (const timer of [...timers]) if (timers.has(timer) && timer.dueMs <= nowMs) timer.fire();
  nextDueMs = Math.min(...[...timers].map(({ dueMs }) => dueMs));
}

/** Lets time pass while the process waits: freely during a start or stop, and barely during the work. */
export function setPace(pace: keyof typeof IDLE_INTERVAL_MS): void {
  real.clearInterval(idleTimer);
  let seenMs = nowMs;
  idleTimer = real.setInterval(() => {
    if (nowMs === seenMs) advance(1);
    seenMs = nowMs;
  }, IDLE_INTERVAL_MS[pace]);
}

/** The process must end with `process.exit` afterwards. */
export function installSteppedTime(): void {
  const start =
    (repeats: boolean) =>
    (run: () => void, delayMs = 1): Timer =>
      new Timer(run, delayMs, repeats);
  const clear = (timer: Timer): void => void timers.delete(timer);
  Object.assign(globalThis, {
    setTimeout: start(false),
    setInterval: start(true),
    clearTimeout: clear,
    clearInterval: clear,
  });
  performance.now = () => {
    clockReads++;
    return nowMs;
  };
  Date.now = () => {
    clockReads++;
    return wallOriginMs + Math.floor(nowMs);
  };
  setPace('starting');
}
