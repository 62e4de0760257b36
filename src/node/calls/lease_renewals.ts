/**
 * Batches lease keep-alives into one command and one log entry.
 *
 * After an idle period, a keep-alive is sent immediately. Later ones are batched until `BATCH_WINDOW_MS` has
 * passed since the last send. Renewals are replicated and acknowledged only after apply, so a leader change
 * neither loses nor repeats one.
 *
 * Invariants:
 * - Every keep-alive settles exactly once.
 * - At most `MAX_WAITING` keep-alives are pending.
 * - One command renews at most `MAX_BATCH` leases.
 */
import { KvError } from '../../foundation/errors.ts';
import type { Clock, Timers } from '../../foundation/ports.ts';

const BATCH_WINDOW_MS = 100;
const MAX_BATCH = 10_000;
const MAX_WAITING = 200_000;

interface Batch {
  readonly leases: bigint[];
  /** The latest deadline among the batch's callers. */
  deadlineMs: number;
  /** Resolves to the TTLs, in the order of `leases`. */
  readonly done: Promise<readonly number[]>;
  readonly settle: (ttlsMs: Promise<readonly number[]>) => void;
}

export interface LeaseRenewalsOptions {
  readonly clock: Clock;
  readonly timers: Timers;
  /** Renews leases and returns each one's TTL, or 0 for an unknown lease. */
  readonly submit: (leases: readonly bigint[], deadlineMs: number) => Promise<readonly number[]>;
}

export class LeaseRenewals {
  readonly #options: LeaseRenewalsOptions;
  #batch: Batch | undefined;
  #lastSentMs = Number.NEGATIVE_INFINITY;
  #waiting = 0;

  constructor(options: LeaseRenewalsOptions) {
    this.#options = options;
  }

  /**
   * Renews a lease and returns its full TTL, or 0 if it does not exist.
   * @throws KvError OVERLOADED, or any error from `submit`
   */
  async renew(lease: bigint, deadlineMs: number): Promise<number> {
    const batch = this.#reserve(1, deadlineMs);
    const at = batch.leases.push(lease) - 1;
    this.#sendIfFull(batch);
    return (await batch.done)[at] as number;
  }

  /** Like `renew`, for a batch forwarded by a peer. */
  async renewAll(leases: readonly bigint[], deadlineMs: number): Promise<readonly number[]> {
    if (leases.length === 0) return [];
    if (leases.length > MAX_BATCH) throw new KvError('REQUEST_TOO_LARGE', `${leases.length} keep-alives`);
    const batch = this.#reserve(leases.length, deadlineMs);
    const from = batch.leases.length;
    for (const lease of leases) batch.leases.push(lease);
    this.#sendIfFull(batch);
    return (await batch.done).slice(from, from + leases.length);
  }

  #reserve(count: number, deadlineMs: number): Batch {
    if (this.#waiting + count > MAX_WAITING) {
      throw new KvError('OVERLOADED', `${this.#waiting} keep-alives are waiting already; try again`);
    }
    this.#waiting += count;
    if (this.#batch !== undefined && this.#batch.leases.length + count > MAX_BATCH) this.#send(this.#batch);
    this.#batch ??= this.#newBatch();
    this.#batch.deadlineMs = Math.max(this.#batch.deadlineMs, deadlineMs);
    return this.#batch;
  }

  #sendIfFull(batch: Batch): void {
    if (batch.leases.length >= MAX_BATCH) this.#send(batch);
  }

  #newBatch(): Batch {
    const { clock, timers } = this.#options;
    let settle: Batch['settle'] = () => {};
    const done = new Promise<readonly number[]>((resolve) => {
      settle = resolve;
    });
    const batch: Batch = { leases: [], deadlineMs: 0, done, settle };
    const waitMs = this.#lastSentMs + BATCH_WINDOW_MS - clock.monotonicMs();
    if (waitMs > 0) timers.after(waitMs, () => this.#send(batch));
    else timers.soon(() => this.#send(batch));
    return batch;
  }

  #send(batch: Batch): void {
    // The batch filled up and was sent before its timer fired.
    if (this.#batch !== batch) return;
    this.#batch = undefined;
    this.#lastSentMs = this.#options.clock.monotonicMs();
    const sent = this.#options.submit(batch.leases, batch.deadlineMs);
    const settled = (): void => {
      this.#waiting -= batch.leases.length;
    };
    sent.then(settled, settled);
    batch.settle(sent);
  }
}
