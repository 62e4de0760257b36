/** What the leader has seen of one queue's attempts. It is not stored, and begins anew on each leader. */
import { ChurnMap } from '../../foundation/churn_map.ts';
import { exponentialBounds, Histogram } from '../../foundation/observability/metrics/instruments.ts';

/** 10 ms to 12 hours. */
const DURATION_BOUNDS = exponentialBounds(0.01, 4, 12);
const RATE_WINDOW_MS = 60_000;

/** An attempt that is given back counts as neither. */
export type Outcome =
  | { readonly type: 'done' | 'givenBack' }
  | { readonly type: 'failed'; readonly error: string };

export class QueueActivity {
  readonly attempts = { done: 0, failed: 0 };
  /** In seconds, from ready to claimed, and from claimed to done or failed. */
  readonly waits = new Histogram(DURATION_BOUNDS);
  readonly runs = new Histogram(DURATION_BOUNDS);
  newestFailure: { readonly id: string; readonly error: string; readonly atMs: number } | undefined;
  /** The attempts of the present minute of the store clock, and of the one before. */
  #windows = [0, 0].map(() => ({ done: 0, failed: 0 }));
  #minute = 0;

  /** @param claimedMs Undefined if another leader has made the claim. */
  noteEnd(id: string, outcome: Outcome, claimedMs: number | undefined, nowMs: number): void {
    if (outcome.type === 'givenBack') return;
    this.attempts[outcome.type]++;
    this.#windowsAt(nowMs)[0]![outcome.type]++;
    if (claimedMs !== undefined) this.runs.observe((nowMs - claimedMs) / 1_000);
    if (outcome.type === 'failed') this.newestFailure = { id, error: outcome.error, atMs: nowMs };
  }

  /** Estimates the attempts of the last 60 seconds. */
  lastMinute(nowMs: number): { readonly done: number; readonly failed: number } {
    const [present, before] = this.#windowsAt(nowMs);
    const share = 1 - (nowMs % RATE_WINDOW_MS) / RATE_WINDOW_MS;
    return {
      done: present!.done + Math.round(before!.done * share),
      failed: present!.failed + Math.round(before!.failed * share),
    };
  }

  #windowsAt(nowMs: number) {
    const minute = Math.floor(nowMs / RATE_WINDOW_MS);
    if (minute > this.#minute) {
      const before = minute === this.#minute + 1 ? this.#windows[0]! : { done: 0, failed: 0 };
      [this.#windows, this.#minute] = [[{ done: 0, failed: 0 }, before], minute];
    }
    return this.#windows;
  }
}

/** Follows a dispatcher's claims to their ends. A claim that no move of the leader ends was acknowledged. */
export class Attempts {
  /** When the last claim that was made here runs out. */
  untilMs = 0;
  readonly #activity: QueueActivity;
  readonly #claimedMs = new ChurnMap<string, number>();
  readonly #outcomes = new ChurnMap<string, Outcome>();

  constructor(activity: QueueActivity) {
    this.#activity = activity;
  }

  get isEmpty(): boolean {
    return this.#claimedMs.size === 0;
  }

  noteClaim(id: string, readyMs: number, nowMs: number): void {
    this.#claimedMs.set(id, nowMs);
    this.#activity.waits.observe(Math.max(0, nowMs - readyMs) / 1_000);
  }

  /** Says how a move is going to end a claim. Undefined takes that back. */
  expect(id: string, outcome: Outcome | undefined): void {
    if (outcome === undefined) this.#outcomes.delete(id);
    else this.#outcomes.set(id, outcome);
  }

  noteEnd(id: string, nowMs: number): void {
    this.#activity.noteEnd(id, this.#outcomes.get(id) ?? DONE, this.#claimedMs.get(id), nowMs);
    this.#outcomes.delete(id);
    this.#claimedMs.delete(id);
  }
}

const DONE: Outcome = { type: 'done' };
