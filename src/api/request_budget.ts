/**
 * Bounds what requests may cost before the service sees them, for all listeners together.
 *
 * A small request is cheap to parse, so the service denies it and the audit log names its keys. For a large
 * one, a listener first requires a login, then waits for its turn (upload_queue.ts) and reserves memory, and
 * only then parses it (parse_queue.ts).
 *
 * Invariants:
 * - A small request that arrives whole needs no reservation, so uploads cannot keep it out.
 * - Small and large requests have separate budgets, so a caller without a login holds little memory.
 */
import { KvError } from '../foundation/errors.ts';
import type { CallOptions, Service } from '../service/service.ts';
import type { UploadQueue } from './upload_queue.ts';

/** Enough for a login, and for a range between two keys of the greatest length. */
export const SMALL_REQUEST_BYTES = 160 * 1024;
const SMALL_BUDGET_BYTES = 32 * 1024 * 1024;
/** 128 kbit/s. A slower upload would hold its memory for too long. */
const SLOWEST_BYTES_PER_MS = 16;

/** The time that an upload has earned, beyond its timeout, with the bytes that have arrived. */
export const earnedMs = (receivedBytes: number): number => receivedBytes / SLOWEST_BYTES_PER_MS;

/**
 * Returns undefined if the caller has logged in or need not. Otherwise returns the outcome of
 * `AuthService.admit`.
 */
export function requireLogin({ auth }: Service, options: CallOptions): Promise<void> | undefined {
  if (options.identity !== undefined || !auth.isEnforced()) return undefined;
  // Middleware may reject the call at once.
  return (async () => auth.admit(options))();
}

export const tooManyUploads = (): KvError =>
  new KvError('OVERLOADED', 'memory limit for incoming requests reached on this node; retry later');

export class RequestBudget {
  /** Without it, no request waits. */
  uploads: UploadQueue | undefined;
  readonly #small: Pool;
  readonly #large: Pool;

  constructor(largeBytes: number, smallBytes = SMALL_BUDGET_BYTES) {
    this.#small = { limitBytes: smallBytes, heldBytes: 0 };
    this.#large = { limitBytes: largeBytes, heldBytes: 0 };
  }

  get heldBytes(): number {
    return this.#small.heldBytes + this.#large.heldBytes;
  }

  /** Changes what one request holds. Returns false and changes nothing if the new size does not fit. */
  resize(fromBytes: number, toBytes: number): boolean {
    const from = this.#poolOf(fromBytes);
    const to = this.#poolOf(toBytes);
    if (toBytes > fromBytes && to.heldBytes - (from === to ? fromBytes : 0) + toBytes > to.limitBytes)
      return false;
    from.heldBytes -= fromBytes;
    to.heldBytes += toBytes;
    return true;
  }

  #poolOf(sizeBytes: number): Pool {
    return sizeBytes > SMALL_REQUEST_BYTES ? this.#large : this.#small;
  }
}

interface Pool {
  readonly limitBytes: number;
  heldBytes: number;
}

/** One request's share of the budget. */
export class Reservation {
  readonly #budget: RequestBudget;
  #sizeBytes = 0;

  constructor(budget: RequestBudget) {
    this.#budget = budget;
  }

  get sizeBytes(): number {
    return this.#sizeBytes;
  }

  /** Returns false and keeps its size if the new one does not fit. */
  resize(sizeBytes: number): boolean {
    if (!this.#budget.resize(this.#sizeBytes, sizeBytes)) return false;
    this.#sizeBytes = sizeBytes;
    return true;
  }

  release(): void {
    this.resize(0);
  }
}
