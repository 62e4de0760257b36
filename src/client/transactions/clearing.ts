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
 * To let a later write go ahead, a running `clear` deletes that write's keys early, and remembers not to
 * delete them again. This is the most keys that one clear remembers. Once it is reached, a write to any
 * further key waits for the clear to end.
 */
export const MAX_SWEPT_KEYS = 250_000;

/**
 * The two ways in which a `clear` deletes keys. Each layer implements them for its own data. Keys are passed
 * as Latin-1 strings.
 */
export interface ClearSteps {
  /**
   * Deletes these keys ahead of the rest of the clear, because a later write to them is waiting. It must skip
   * keys that were created after the clear began.
   */
  sweep(keys: readonly string[], ticket: Ticket): Promise<unknown>;
  /**
   * Deletes all other keys of the clear, in batches. It must first pass the revision of its first read to
   * `Clearing.beginAt`. It must then skip the keys that were created after that revision (`isNew`), and the
   * keys that later writes of this store have taken over (`isSwept`).
   */
  batches(left: CallOptions, ticket: Ticket): Promise<unknown>;
}

export class Clearing {
  readonly ranges: readonly NameRange[];
  /**
   * Settles when all deletes of the clear have ended. These are its regular batches, and the deletes of
   * single keys that it makes early so that later writes to them can go ahead.
   */
  ended: Promise<void> | undefined;
  readonly #steps: ClearSteps;
  /** Resolves when reads see the plain writes that precede the clear. */
  #earlierWrites: Promise<void> | undefined;
  #signal: AbortSignal | undefined;
  readonly #swept = new Set<string>();
  #revision = Number.POSITIVE_INFINITY;
  /**
   * Resolves when all calls of `sweep` so far have ended. Each deletes a few keys ahead of the rest of the
   * clear, so that a later write to them can go ahead.
   */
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

  /**
   * Given the keys of a call that was made after the clear, returns those that the clear might still delete.
   * The call must not write them yet, or the clear could delete the new values.
   */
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
   * Runs the clear, which deletes its keys in batches. Resolves when the batches have ended, and also the
   * deletes that `sweep` has started meanwhile for later writes.
   * @param inOrder Runs its argument under the clear's ticket. Once that ticket has ended, `sweep` is not
   *   called again.
   * @throws the error of a batch or of a `sweep`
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
