/**
 * One attempt to acquire a lock or win an election: joins the queue and waits until its entry is first.
 *
 * Invariant: a failed attempt is cleaned up with `leave`, which deletes the lease's key if this attempt may
 * have created it. If the enqueue definitely failed, nothing is deleted, so an earlier entry of the same
 * lease survives.
 */
import { KvError } from '../../foundation/errors.ts';
import {
  checkSignal,
  dequeueLease,
  enqueue,
  type LockQueue,
  type QueueEntry,
  updateValue,
  waitForTurn,
} from './lock_queue.ts';
import type { RecipeStore } from './recipe_store.ts';

export class AcquireAttempt {
  readonly #queue: LockQueue;
  readonly #lease: bigint;
  #mayBeQueued = false;

  constructor(queue: LockQueue, lease: bigint) {
    this.#queue = queue;
    this.#lease = lease;
  }

  /**
   * Joins the queue and waits until the entry is first.
   * @returns the queue entry, and a revision at which it existed
   * @throws KvError LEASE_NOT_FOUND, LEASE_EXPIRED, the signal's abort reason, or any store error
   */
  async acquire(
    store: RecipeStore,
    value: Uint8Array,
    signal: AbortSignal,
  ): Promise<{ readonly place: QueueEntry; readonly revision: number }> {
    checkSignal(signal);
    const { place, before } = await this.#enqueue(store, value);
    await updateValue(store, place, before, value);
    const revision = await waitForTurn(store, this.#queue, place, signal);
    // The caller may have cancelled during the last call.
    checkSignal(signal);
    return { place, revision };
  }

  /**
   * Removes the queue entry after a failed attempt. `store` must not be bound to the attempt's abort signal.
   * @throws KvError if the delete fails; the entry then expires with its lease
   */
  async leave(store: RecipeStore): Promise<void> {
    if (this.#mayBeQueued) await dequeueLease(store, this.#queue, this.#lease);
  }

  async #enqueue(store: RecipeStore, value: Uint8Array): ReturnType<typeof enqueue> {
    this.#mayBeQueued = true;
    try {
      return await enqueue(store, this.#queue, this.#lease, value);
    } catch (error) {
      this.#mayBeQueued = !(error instanceof KvError) || error.maybeApplied;
      throw error;
    }
  }
}
