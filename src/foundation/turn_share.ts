/**
 * Shares the event loop between one kind of work and everything else. Each piece may be short, but thousands
 * can arrive in one turn.
 *
 * Invariant: once the pieces have taken `SHARE_MS`, further ones wait for a later turn, in order.
 */
import { LONG_STEP_MS, PAUSE_MS } from './long_step.ts';
import type { Ports } from './ports.ts';

const SHARE_MS = 10;

export class TurnShare {
  readonly #ports: Ports;
  readonly #waiting: (() => void)[] = [];
  readonly #pausesIfLong: boolean;
  #usedMs = 0;

  /** @param pausesIfLong Waits `PAUSE_MS` after a long piece, so that other requests can finish. */
  constructor(ports: Ports, { pausesIfLong = false } = {}) {
    this.#pausesIfLong = pausesIfLong;
    this.#ports = ports;
  }

  /** Runs the piece now if the share allows, otherwise in a later turn. */
  run<T>(piece: () => T): T | Promise<Awaited<T>> {
    if (this.#usedMs < SHARE_MS) return this.#measure(piece);
    return new Promise((resolve, reject) => {
      this.#waiting.push(() => {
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
    let started = 0;
    while (started < this.#waiting.length && this.#usedMs < SHARE_MS) this.#waiting[started++]!();
    this.#waiting.splice(0, started);
  }
}
