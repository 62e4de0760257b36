/**
 * Interfaces for clocks, timers and randomness. They are injected through constructors, never taken from
 * globals, so that the simulator can run the production code. real_ports.ts has the real implementations.
 */
export interface Clock {
  /** Wall clock, milliseconds since 1970. May jump. */
  wallMs(): number;
  /** Monotonic milliseconds, for timeouts and intervals. Never decreases. */
  monotonicMs(): number;
}

export interface TimerHandle {
  cancel(): void;
  /** Lets the process exit although this timer is pending. */
  unref?(): void;
  /** Undoes `unref`. */
  ref?(): void;
}

/**
 * A delay or an interval may have any length. An asynchronous callback returns its promise, so that a
 * rejection reaches timer_boundary.ts.
 */
export interface Timers {
  after(delayMs: number, run: () => void): TimerHandle;
  every(intervalMs: number, run: () => void): TimerHandle;
  /** Runs after the current synchronous work, before I/O is polled again. */
  soon(run: () => void): void;
  /** Runs after pending I/O has been handled. */
  afterIo(run: () => void): void;
}

/** A source of randomness, such as a `SeededRandom`. */
export interface Random {
  /** Uniform in [0, 1). */
  next(): number;
  bytes(count: number): Uint8Array;
}

export interface Ports {
  /** If true, background work that no caller awaits does not keep the process alive. */
  readonly background?: boolean;
  readonly clock: Clock;
  readonly timers: Timers;
  readonly random: Random;
}

/** The longest delay of a Node.js timer, about 24 days. A longer one would fire at once. */
export const MAX_TIMER_MS = 2 ** 31 - 1;
