/**
 * Reserves response memory for one get or page. As the read's meter, it learns the size of a value before
 * the value is loaded, so a read that has to wait has cost little.
 *
 * Invariant: a read that waits holds no records. It starts again once it has the memory.
 */
import { KvError } from '../../../foundation/errors.ts';
import type { MaybePromise, ReadMeter } from '../../../foundation/record.ts';
import { pause } from '../../../foundation/turns.ts';
import { checkClientPresent } from '../../../service/client_gone.ts';
import {
  type CallOptions,
  type ResponseReservation,
  UNCOUNTED_RESPONSE_BYTES,
} from '../../../service/service.ts';
import type { Uses } from '../../replication/replicator.ts';

/** Unwinds a read that has no memory. `restart` catches it. */
const MUST_WAIT = new KvError('OVERLOADED', 'the read waits for response memory');

type Host = Uses<never>;

export class ReadMemory implements ReadMeter {
  readonly isForMemory = true;
  readonly #replicator: Host;
  readonly #options: CallOptions;
  readonly #freeBytes: number;
  #hold: ResponseReservation | undefined;
  #reserved: Promise<void> | undefined;

  /** @param freeBytes Up to this size, a read waits only if its connection's memory is exhausted. */
  constructor(replicator: Host, options: CallOptions, freeBytes: number) {
    this.#replicator = replicator;
    this.#options = options;
    this.#freeBytes = freeBytes;
  }

  /** Reserves the largest charge and not their sum, because a read drops what it has only passed. */
  charge(_keys: number, bytes: number): void {
    if (bytes > this.#freeBytes) this.#reserve(bytes);
  }

  #reserve(bytes: number): void {
    this.#hold ??= this.#options.responseMemory?.begin();
    if (this.#reserved === undefined) {
      this.#reserved = this.#hold?.grow(bytes, this.#replicator.deadline(this.#options));
      // `restart` reports the error, but the read may take a turn to unwind.
      this.#reserved?.catch(() => undefined);
    }
    if (this.#reserved !== undefined) throw MUST_WAIT;
  }

  /** Unwinds a read that has its memory, as if it had to wait. */
  unwind(): never {
    this.#reserved ??= Promise.resolve();
    throw MUST_WAIT;
  }

  /** Call it with the size of the answer. Throws as `charge` does. */
  finish(sizeBytes: number): void {
    this.charge(0, sizeBytes);
    if (this.#hold === undefined && sizeBytes > UNCOUNTED_RESPONSE_BYTES) this.#countMedium(sizeBytes);
    // The listener charges an answer when it writes it, and all reads of one read index finish before that.
    if (this.#hold !== undefined) this.#replicator.ports.timers.soon(() => this.release());
  }

  #countMedium(sizeBytes: number): void {
    const memory = this.#options.responseMemory;
    if (memory?.isExhausted === undefined) return;
    if (memory.isExhausted) return this.#reserve(sizeBytes);
    this.#hold = memory.begin();
    this.#hold.charge(sizeBytes);
  }

  release(): void {
    this.#hold?.release();
  }

  /** As `restart`, for a read that will ask for less instead of waiting. */
  cancel(error: unknown): void {
    this.release();
    if (error !== MUST_WAIT) throw error;
  }

  /** Call it with whatever the read throws. Rethrows a real error. */
  restart<T>(error: unknown, reread: (options: CallOptions) => MaybePromise<T>): Promise<T> {
    if (error !== MUST_WAIT || this.#reserved === undefined) {
      this.release();
      throw error;
    }
    return this.#reserved
      .then(() => reread({ ...this.#options, responseMemory: undefined }))
      .finally(() => this.release());
  }
}

/** A listing up to this size is built before it is counted. */
const FREE_LISTING_BYTES = 64 * 1024;
/** A larger listing takes tens of milliseconds in one step. */
const LONG_LISTING_BYTES = 2 * 1024 * 1024;
/** What an item of a listing takes beside its own bytes: its objects, and its text in JSON. */
export const LISTED_ITEM_BYTES = 128;

/**
 * Builds a listing, such as all leases, within the response budget. One read barrier releases many calls at
 * once, and each would otherwise build its own copy.
 *
 * A long listing is built after a pause. Node accepts one connection in each iteration of the event loop, and
 * sees only in a later one that its client has left. A queue of such connections would cost a listing each.
 * @param build Calls `reserve` with the listing's size before it builds it. It may run twice.
 * @throws KvError OVERLOADED if the call times out while it waits for memory
 */
export async function buildListing<T>(
  replicator: Host,
  options: CallOptions | undefined,
  build: (reserve: (bytes: number) => void) => MaybePromise<T>,
): Promise<T> {
  const unmetered = (): MaybePromise<T> => build(() => undefined);
  if (options?.responseMemory === undefined) return unmetered();
  const memory = new ReadMemory(replicator, options, FREE_LISTING_BYTES);
  let sizeBytes = 0;
  try {
    const listing = await build((bytes) => {
      sizeBytes = bytes;
      memory.charge(0, bytes);
      if (bytes > LONG_LISTING_BYTES) memory.unwind();
    });
    memory.finish(sizeBytes);
    return listing;
  } catch (error) {
    return memory.restart(error, async () => {
      if (sizeBytes > LONG_LISTING_BYTES) await pause(replicator.ports.timers);
      checkClientPresent(options);
      return unmetered();
    });
  }
}
