/**
 * Keeps each turn of the event loop short, however many requests arrive. A new client needs several turns for
 * its first response, and a write needs several to be logged and applied. There are two limits:
 *
 * - One connection starts only a batch of requests before it lets others run, because one socket read can
 *   hold thousands. Most of their work is asynchronous, so the pace times whole batches. It doubles the batch
 *   size after a fast batch, and reduces it after a slow one.
 * - All connections of a node share `SHARED_MS` of a turn. After that they wait in line, and later turns
 *   serve them in order. A thousand connections would otherwise start a thousand batches in one turn.
 *
 * Invariants:
 * - Requests of earlier turns hardly count. Otherwise a steady client's batches would be split, and with them
 *   the log's entries.
 * - A connection may start one short request in each turn without waiting in line, and save up a few.
 */
import type { Ports, Timers } from '../../foundation/ports.ts';

const MIN_REQUESTS = 32;
const MAX_REQUESTS = 2_048;
const TARGET_MS = 25;
const SHARED_MS = 50;
/** The line gets as much time as all else has taken since it was served, up to this. */
const MAX_SHARED_MS = 250;
/** A client with one call at a time also asks for the members, or opens a session. */
const MAX_SAVED_REQUESTS = 3;

const SHORT_REQUEST_BYTES = 8 * 1024;
const BYTES_PER_REQUEST = 128;

/** Returns how many short requests this one counts as. A long one may hold thousands of operations. */
export const weightOf = (sizeBytes: number): number =>
  sizeBytes <= SHORT_REQUEST_BYTES ? 1 : Math.ceil(sizeBytes / BYTES_PER_REQUEST);

/** The current turn of a node's event loop, and the connections that wait for a later one. */
class SharedTurn {
  number = 0;
  readonly #ports: Ports;
  readonly #line = new Set<() => void>();
  /** Set from the turn's first look at the clock until its end. */
  #startedMs: number | undefined;
  #shareMs = SHARED_MS;
  #servedAtMs = 0;
  #requestsSinceLook = 0;
  #isOver = false;
  #isServingLine = false;

  constructor(ports: Ports) {
    this.#ports = ports;
  }

  get isTaken(): boolean {
    return this.#isOver || (this.#line.size > 0 && !this.#isServingLine);
  }

  count(requests: number): void {
    this.#requestsSinceLook += requests;
    if (this.#requestsSinceLook >= MIN_REQUESTS) this.#lookAtClock();
  }

  /** REQUIRES: `isTaken`, so that the end of the turn is scheduled. */
  join(resume: () => void): void {
    if (this.#line.size === 0) this.#servedAtMs = this.#ports.clock.monotonicMs();
    this.#line.add(resume);
  }

  #lookAtClock(): void {
    const nowMs = this.#ports.clock.monotonicMs();
    if (this.#startedMs === undefined) this.#ports.timers.afterIo(this.#next);
    this.#startedMs ??= nowMs;
    this.#isOver = nowMs - this.#startedMs >= this.#shareMs;
    this.#requestsSinceLook = 0;
  }

  readonly #next = (): void => {
    const { clock } = this.#ports;
    const othersMs = this.#line.size === 0 ? 0 : clock.monotonicMs() - this.#servedAtMs;
    this.#shareMs = Math.max(SHARED_MS, Math.min(MAX_SHARED_MS, othersMs));
    this.number++;
    this.#startedMs = undefined;
    this.#isOver = false;
    this.#isServingLine = true;
    for (const resume of this.#line) {
      this.#lookAtClock();
      if (this.#isOver) break;
      this.#line.delete(resume);
      resume();
    }
    this.#isServingLine = false;
    this.#servedAtMs = clock.monotonicMs();
  };
}

/** A node's listeners share one `Timers`. */
const sharedTurns = new WeakMap<Timers, SharedTurn>();

export class RequestPace {
  readonly #ports: Ports;
  readonly #resume: () => void;
  readonly #turn: SharedTurn;
  #turnNumber = 0;
  #savedRequests = MAX_SAVED_REQUESTS;
  #isInLine = false;
  #allowance = MIN_REQUESTS;
  #left = MIN_REQUESTS;
  #refilledMs: number;
  #isRefillDue = false;

  /** @param resume Called after pending I/O, when the connection may start requests again. */
  constructor(ports: Ports, resume: () => void) {
    this.#ports = ports;
    this.#resume = resume;
    this.#refilledMs = ports.clock.monotonicMs();
    this.#turn = sharedTurns.get(ports.timers) ?? new SharedTurn(ports);
    sharedTurns.set(ports.timers, this.#turn);
  }

  get isSpent(): boolean {
    return this.#left <= 0 || this.#isInLine;
  }

  get isInLine(): boolean {
    return this.#isInLine;
  }

  /**
   * Asks for a part of the shared turn, for work as large as `requests` short requests. If it returns false,
   * the connection is in line and must ask again when it is resumed. REQUIRES: not `isSpent`.
   */
  takeTurn(requests = 1): boolean {
    const turn = this.#turn;
    const saved = Math.min(MAX_SAVED_REQUESTS, this.#savedRequests + turn.number - this.#turnNumber);
    this.#turnNumber = turn.number;
    this.#savedRequests = Math.max(0, saved - requests);
    this.#isInLine = requests > saved && turn.isTaken;
    if (this.#isInLine) turn.join(this.#leaveLine);
    else turn.count(requests);
    return !this.#isInLine;
  }

  readonly #leaveLine = (): void => {
    this.#isInLine = false;
    this.#resume();
  };

  /** Counts requests against the connection's own batch. REQUIRES: not `isSpent`. */
  spend(requests = 1): void {
    this.#left -= requests;
    if (this.#isRefillDue || this.#allowance - this.#left < MIN_REQUESTS) return;
    this.#isRefillDue = true;
    this.#ports.timers.afterIo(this.#refill);
  }

  readonly #refill = (): void => {
    const nowMs = this.#ports.clock.monotonicMs();
    const isSpent = this.#left <= 0;
    const factor = Math.min(isSpent ? 2 : 1, TARGET_MS / (nowMs - this.#refilledMs));
    this.#allowance = Math.min(MAX_REQUESTS, Math.max(MIN_REQUESTS, Math.floor(this.#allowance * factor)));
    this.#left = this.#allowance;
    this.#refilledMs = nowMs;
    this.#isRefillDue = false;
    if (isSpent) this.#resume();
  };
}

/** Paces requests that cannot wait in their socket. They start in order. */
export class PacedRequests {
  readonly #pace: RequestPace;
  readonly #waiting: { readonly start: () => void; readonly requests: number }[] = [];

  constructor(ports: Ports) {
    this.#pace = new RequestPace(ports, () => this.#startWaiting());
  }

  get waitingCount(): number {
    return this.#waiting.length;
  }

  /** Calls `start` now or in a later turn. */
  add(start: () => void, sizeBytes = 0): void {
    this.#waiting.push({ start, requests: weightOf(sizeBytes) });
    this.#startWaiting();
  }

  #startWaiting(): void {
    const pace = this.#pace;
    while (this.#waiting.length > 0 && !pace.isSpent && pace.takeTurn(this.#waiting[0]!.requests)) {
      const { start, requests } = this.#waiting.shift()!;
      pace.spend(requests);
      start();
    }
  }
}
