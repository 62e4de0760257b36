/**
 * The state of one running `clear`. It lets the store write to the range during the clear, with the same
 * result as if the write had waited for the clear to end.
 *
 * A clear deletes its keys in batches, which may take minutes. Suppose that the application calls
 * `users.clear()` and then `users.put('zoe', value)`. A late batch must not delete the new record, and the
 * put must not see the old one. So the clear first "sweeps" that key: it deletes the key ahead of the
 * batches, if it exists. The put waits only for the sweep, and the batches skip the key. Keys that other
 * stores create meanwhile are skipped too, by their create revision.
 *
 * Invariant: each key is deleted either by the batches or, once a later call writes it, by one sweep.
 */
import { cancelled } from '../requests/call_options.ts';
import type { CallOptions } from '../types/store_types.ts';
import type { Ticket } from './ticket.ts';
import { contains, type NameRange, type Scope } from './write_scope.ts';

/**
 * The most keys that a running `clear` deletes out of order, and remembers, so that later writes to them can
 * proceed. Beyond that, a write to any further key waits for the clear to end.
 */
export const MAX_SWEPT_KEYS = 250_000;

/** The deletes of a `clear`, which each layer implements for its own data. Keys are Latin-1 strings. */
export interface ClearSteps {
  /**
   * Deletes these keys now, because a later write waits for them. Skips keys created since the clear began.
   */
  sweep(keys: readonly string[], ticket: Ticket): Promise<unknown>;
  /**
   * Deletes the bulk of the keys, in batches, after it has passed its first read's revision to `beginAt`. It
   * skips keys that were created since (`isNew`), and keys that later calls write (`isSwept`).
   */
  batches(left: CallOptions, ticket: Ticket): Promise<unknown>;
}

export class Clearing {
  readonly ranges: readonly NameRange[];
  /**
   * Settles when all of the clear's deletes have ended: its batches, and those made early for later writes.
   */
  ended: Promise<void> | undefined;
  readonly #steps: ClearSteps;
  /** Resolves when reads see the plain writes that precede the clear. */
  #earlierWrites: Promise<void> | undefined;
  #signal: AbortSignal | undefined;
  readonly #swept = new Set<string>();
  #revision = Number.POSITIVE_INFINITY;
  /** Resolves when the deletes that `sweep` has started so far, each for a later write's keys, have ended. */
  #sweeps: Promise<unknown> | undefined;
  #failure: { readonly error: unknown } | undefined;

  constructor(ranges: readonly NameRange[], steps: ClearSteps) {
    this.ranges = ranges;
    this.#steps = steps;
  }

  /** Records the revision of the clear's first read. Keys that are created after it survive the clear. */
  beginAt(revision: number): void {
    this.#revision = Math.min(this.#revision, revision);
  }

  isNew(createRevision: number): boolean {
    return createRevision > this.#revision;
  }

  isSwept(key: string): boolean {
    return this.#swept.has(key);
  }

  get isFull(): boolean {
    return this.#swept.size >= MAX_SWEPT_KEYS;
  }

  /** Returns those keys of a call made after the clear that the clear might still delete. */
  keysAtRisk({ keys = [], kind }: Scope): string[] {
    if (kind === 'new' && Number.isFinite(this.#revision)) return [];
    return keys.filter((key) => this.ranges.some((range) => contains(range, key)) && !this.isSwept(key));
  }

  /** Makes the clear's batches of deletes skip these keys, because a later call writes them. */
  spare(keys: readonly string[]): void {
    for (const key of keys) this.#swept.add(key);
  }

  /**
   * Deletes the keys now, so that a later write to them need not wait for the whole clear. If the delete
   * fails, the clear fails, and not that write.
   * @param inOrder Runs its argument after the store's earlier calls on these keys.
   */
  sweep(
    keys: readonly string[],
    inOrder: (work: (ticket: Ticket) => Promise<unknown>) => Promise<unknown>,
  ): void {
    const work = async (ticket: Ticket): Promise<void> => {
      await this.#earlierWrites;
      if (this.#signal?.aborted) throw cancelled(false);
      await this.#steps.sweep(keys, ticket);
    };
    const sweeping = inOrder(work).catch((error: unknown) => (this.#failure ??= { error }));
    this.#sweeps = this.#sweeps?.then(() => sweeping) ?? sweeping;
  }

  /**
   * Deletes the clear's keys in batches, and resolves when those and the early deletes of `sweep` have ended.
   * @param inOrder Runs its argument under the clear's ticket. `sweep` is not called once that has ended.
   * @throws the error of any of these deletes
   */
  run(
    earlierWrites: Promise<void>,
    signal: AbortSignal | undefined,
    inOrder: (work: (left: CallOptions, ticket: Ticket) => Promise<unknown>) => Promise<unknown>,
  ): Promise<void> {
    this.#earlierWrites = earlierWrites;
    this.#signal = signal;
    this.ended = inOrder((left, ticket) => earlierWrites.then(() => this.#steps.batches(left, ticket))).then(
      async () => {
        await this.#sweeps;
        if (this.#failure !== undefined) throw this.#failure.error;
      },
    );
    return this.ended;
  }
}
