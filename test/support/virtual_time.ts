/**
 * Virtual time that advances with the event loop, for tests of whole nodes. A test that advances time by hand
 * uses test_time.ts.
 *
 * A test file calls `useVirtualTime()` before its first test. `testPorts`, the labs and waiting.ts then use
 * virtual time; otherwise they use real time.
 *
 * Invariants: time advances by one fixed step a turn of the event loop, and only while a timer is set. A
 * stalled machine therefore expires no timeout. Timers run in the order of their deadlines. Computation takes
 * no virtual time unless the test calls `blockFor`. A test that expects periodic housekeeping to keep up must
 * therefore limit its write rate.
 */
import type { Clock, Ports, TimerHandle } from '../../src/foundation/ports.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';

/**
 * Virtual time per event loop turn. An in-memory message or disk operation takes a few turns, far less than a
 * Raft tick.
 */
const TURN_MS = 1 / 16;
/** Node's timers have the same minimum. */
const MIN_DELAY_MS = 1;

interface Timer {
  readonly atMs: number;
  readonly run: () => void;
}

class VirtualTime implements Clock {
  readonly #startMs = Date.now();
  readonly #paced: boolean;
  readonly #turnMs: number;
  /** Sorted by deadline. */
  readonly #timers: Timer[] = [];
  #nowMs = 0;
  #scheduled = false;

  constructor(paced: boolean, turnMs: number) {
    this.#turnMs = turnMs;
    this.#paced = paced;
  }

  wallMs(): number {
    return this.#startMs + Math.floor(this.#nowMs);
  }

  monotonicMs(): number {
    return this.#nowMs;
  }

  after(delayMs: number, run: () => void): TimerHandle {
    const timer = { atMs: this.#nowMs + Math.max(delayMs, MIN_DELAY_MS), run };
    this.#timers.splice(this.#timers.findLastIndex(({ atMs }) => atMs <= timer.atMs) + 1, 0, timer);
    this.#schedule();
    return {
      cancel: () => {
        const at = this.#timers.indexOf(timer);
        if (at >= 0) this.#timers.splice(at, 1);
      },
    };
  }

  every(intervalMs: number, run: () => void): TimerHandle {
    const repeat = (): void => {
      next = this.after(intervalMs, repeat);
      run();
    };
    let next = this.after(intervalMs, repeat);
    return { cancel: () => next.cancel() };
  }

  blockFor(ms: number): void {
    this.#nowMs += ms;
  }

  #isDue(): boolean {
    const first = this.#timers[0];
    return first !== undefined && first.atMs <= this.#nowMs;
  }

  #schedule(): void {
    if (this.#scheduled || this.#timers.length === 0) return;
    this.#scheduled = true;
    if (this.#paced && !this.#isDue()) setTimeout(() => this.#turn(MIN_DELAY_MS), MIN_DELAY_MS);
    else setImmediate(() => this.#turn(this.#turnMs));
  }

  /** Runs at most one timer, so that its promise reactions run before the next timer. */
  #turn(stepMs: number): void {
    this.#scheduled = false;
    if (!this.#isDue()) this.#nowMs += stepMs;
    const due = this.#isDue() ? this.#timers.shift() : undefined;
    this.#schedule();
    due?.run();
  }
}

const real = realPorts();
let virtual: VirtualTime | undefined;

/**
 * `paced` keeps virtual time from outrunning real time. Tests over loopback sockets need that: the kernel
 * delivers in real time. A longer `turnMs` makes a test cheaper that mostly waits.
 */
export function useVirtualTime({ paced = false, turnMs = TURN_MS } = {}): void {
  virtual = new VirtualTime(paced, turnMs);
  // The next test file in this process starts in real time.
  process.once('beforeExit', () => (virtual = undefined));
}

/** Simulates synchronous work: the clock advances at once, and timers that became due run late. */
export function blockFor(ms: number): void {
  if (virtual === undefined) throw new Error('blockFor needs useVirtualTime()');
  virtual.blockFor(ms);
}

export const testPorts: Ports = {
  random: real.random,
  clock: {
    wallMs: () => (virtual ?? real.clock).wallMs(),
    monotonicMs: () => (virtual ?? real.clock).monotonicMs(),
  },
  timers: {
    ...real.timers,
    after: (delayMs, run) => (virtual ?? real.timers).after(delayMs, run),
    every: (intervalMs, run) => (virtual ?? real.timers).every(intervalMs, run),
  },
};
