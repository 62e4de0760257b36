/**
 * The ways for long-running work to yield to the event loop. Choose by the shape of the work:
 *
 * - `nextTurn` between steps of a bounded size, such as pages.
 * - `TimeSlice` in one loop of very short steps.
 * - `TurnShare` for the pieces of many callers, of which thousands can arrive in one turn.
 * - `pauseIfLong` after a step that cannot be divided, such as a parse.
 */
import type { Ports, Timers } from '../ports.ts';

const SLICE_MS = 1.5;
/** Ends a slice under a virtual clock, which does not advance during a turn. */
const MAX_CHECKS = 64;
const SHARE_MS = 10;
const LONG_STEP_MS = 20;
/** Long enough to accept a connection and answer its request, which takes several turns of the event loop. */
const PAUSE_MS = 5;

/** Resolves after pending I/O. */
export const nextTurn = (timers: Pick<Timers, 'afterIo'>): Promise<void> =>
  new Promise((resolve) => timers.afterIo(resolve));

/** Lets the event loop run freely for a moment. */
export const pause = (timers: Timers): Promise<void> =>
  new Promise((resolve) => void timers.after(PAUSE_MS, resolve));

/** Pauses if the step that began at `startedMs` was long. */
export function pauseIfLong({ clock, timers }: Ports, startedMs: number): Promise<void> | undefined {
  return clock.monotonicMs() - startedMs < LONG_STEP_MS ? undefined : pause(timers);
}

/** A slice lasts about `SLICE_MS`, and at most `MAX_CHECKS` calls to `isExpired`. */
export class TimeSlice {
  readonly #ports: Ports;
  #endsAtMs: number;
  #checks = 0;

  constructor(ports: Ports) {
    this.#ports = ports;
    this.#endsAtMs = ports.clock.monotonicMs() + SLICE_MS;
  }

  /** Returns whether the caller should yield. Call it after about every 10 to 100 microseconds of work. */
  isExpired(): boolean {
    return ++this.#checks > MAX_CHECKS || this.#ports.clock.monotonicMs() >= this.#endsAtMs;
  }

  /** Yields to pending I/O and starts a new slice. */
  async yieldToIo(): Promise<void> {
    await nextTurn(this.#ports.timers);
    this.#checks = 0;
    this.#endsAtMs = this.#ports.clock.monotonicMs() + SLICE_MS;
  }
}

/**
 * Once the pieces have taken `SHARE_MS`, further ones wait for a later turn. Their owners are served
 * round-robin, each in order, so that one client's thousands of pieces do not delay another's only one.
 */
export class TurnShare {
  readonly #ports: Ports;
  readonly #waiting = new Map<object | undefined, (() => void)[]>();
  readonly #pausesIfLong: boolean;
  #usedMs = 0;

  /** @param pausesIfLong Waits `PAUSE_MS` after a long piece, so that other requests can finish. */
  constructor(ports: Ports, { pausesIfLong = false } = {}) {
    this.#pausesIfLong = pausesIfLong;
    this.#ports = ports;
  }

  /** Runs the piece now if the share allows, otherwise in a later turn. */
  run<T>(piece: () => T, owner?: object): T | Promise<Awaited<T>> {
    if (this.#usedMs < SHARE_MS) return this.#measure(piece);
    return new Promise((resolve, reject) => {
      this.#waiting.getOrInsert(owner, []).push(() => {
        try {
          resolve(this.#measure(piece) as Awaited<T>);
        } catch (error) {
          reject(error);
        }
      });
    });
  }

  #measure<T>(piece: () => T): T {
    const { clock, timers } = this.#ports;
    const startedMs = clock.monotonicMs();
    try {
      return piece();
    } finally {
      const hadShare = this.#usedMs < SHARE_MS;
      this.#usedMs += clock.monotonicMs() - startedMs;
      if (hadShare && this.#usedMs >= SHARE_MS) {
        if (this.#pausesIfLong && this.#usedMs >= LONG_STEP_MS)
          timers.after(PAUSE_MS, () => this.#startTurn());
        else timers.afterIo(() => this.#startTurn());
      }
    }
  }

  #startTurn(): void {
    this.#usedMs = 0;
    for (const [owner, pieces] of this.#waiting) {
      if (this.#usedMs >= SHARE_MS) return;
      const piece = pieces.shift()!;
      this.#waiting.delete(owner);
      if (pieces.length > 0) this.#waiting.set(owner, pieces);
      piece();
    }
  }
}
