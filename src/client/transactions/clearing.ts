/**
 * Lets a store write to a range while it clears that range, with the same result as after the clear.
 *
 * A clear deletes its keys in batches, which may take minutes. A later write does not wait for them. It has
 * the clear sweep its own key first, which deletes that key if it is there, and the batches then skip the
 * key. Keys that other stores create are skipped by their revision.
 *
 * Invariant: each key belongs either to the batches or, once a later call has taken it, to one sweep.
 */
import { cancelled } from '../requests/call_options.ts';
import type { CallOptions } from '../types/store_types.ts';
import type { Ticket } from './ticket.ts';
import { contains, type NameRange, type Scope } from './write_scope.ts';

/** Once later calls have written this many keys, those for further keys wait for the end of the clear. */
export const MAX_SWEPT_KEYS = 250_000;

/** What a layer does to clear. Keys are named by `nameOf`. */
export interface ClearSteps {
  /** Deletes those of the keys that exist, and are not `isNew`. */
  sweep(keys: readonly string[], ticket: Ticket): Promise<unknown>;
  /** Calls `beginAt`, and then deletes all keys that are neither `isNew` nor `isSwept`. */
  batches(left: CallOptions, ticket: Ticket): Promise<unknown>;
}

export class Clearing {
  readonly ranges: readonly NameRange[];
  /** Settles when the batches and all sweeps have ended. */
  ended: Promise<void> | undefined;
  readonly #steps: ClearSteps;
  /** Resolves when reads see the plain writes that precede the clear. */
  #earlierWrites: Promise<void> | undefined;
  #signal: AbortSignal | undefined;
  readonly #swept = new Set<string>();
  #revision = Number.POSITIVE_INFINITY;
  /** Resolves when all sweeps so far have ended. */
  #sweeps: Promise<unknown> | undefined;
  #failure: { readonly error: unknown } | undefined;

  constructor(ranges: readonly NameRange[], steps: ClearSteps) {
    this.ranges = ranges;
    this.#steps = steps;
  }

  /** Takes the revision of the clear's first read, and ignores those of later reads. */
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

  /** Returns the keys of a later call that the batches might still delete. */
  keysAtRisk({ keys = [], kind }: Scope): string[] {
    if (kind === 'new' && Number.isFinite(this.#revision)) return [];
    return keys.filter((key) => this.ranges.some((range) => contains(range, key)) && !this.isSwept(key));
  }

  /** Takes the keys from the batches. */
  spare(keys: readonly string[]): void {
    for (const key of keys) this.#swept.add(key);
  }

  /** @param inOrder Runs the sweep in a ticket on the keys. Its failure is the clear's. */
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
   * @param inOrder Runs the batches in the clear's ticket. No sweep starts after that ticket.
   * @throws the error of a batch or of a sweep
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
