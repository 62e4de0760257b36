/**
 * Reserves response memory for one get or scan page, so that many concurrent large reads cannot exhaust the
 * node's memory.
 *
 * The engine calls `charge` with a value's size before it loads the value. For example, a get finds a 10 MiB
 * value while the response budget is full. `charge` throws `MUST_WAIT`, which aborts the read before it has
 * cost much. The caller passes that error to `restart`, which waits for the memory and repeats the read.
 *
 * Invariant: a read that waits holds no records. It starts again once it has the memory.
 */
import { KvError } from '../../../foundation/errors.ts';
import { pause } from '../../../foundation/pacing/turns.ts';
import type { MaybePromise, ReadMeter } from '../../../foundation/record.ts';
import { checkClientPresent } from '../../../service/client_gone.ts';
import {
  type CallOptions,
  type ResponseReservation,
  UNCOUNTED_RESPONSE_BYTES,
} from '../../../service/service.ts';
import type { Uses } from '../../replication/replicator.ts';

/**
 * Thrown to abort a read that must wait for response memory. `ReadMemory.restart` handles this error by
 * waiting and repeating the read, so no client sees it.
 */
const MUST_WAIT = new KvError('OVERLOADED', 'the read waits for response memory');

type Host = Uses<never>;

export class ReadMemory implements ReadMeter {
  readonly isForMemory = true;
  readonly #replicator: Host;
  readonly #options: CallOptions;
  readonly #freeBytes: number;
  #hold: ResponseReservation | undefined;
  #reserved: Promise<void> | undefined;

  /**
   * @param freeBytes A read up to this size reserves no memory in advance. It is counted afterwards, and
   * waits only if the memory for responses is exhausted.
   */
  constructor(replicator: Host, options: CallOptions, freeBytes: number) {
    this.#replicator = replicator;
    this.#options = options;
    this.#freeBytes = freeBytes;
  }

  /**
   * The engine calls this with the size of the data that it is about to load. Reserves response memory for
   * the largest such size, not their sum, because a read does not keep the records that it skips.
   * @throws `MUST_WAIT` if that memory is not free
   */
  charge(_keys: number, bytes: number): void {
    if (bytes > this.#freeBytes) this.#reserve(bytes);
  }

  #reserve(bytes: number): void {
    this.#hold ??= this.#options.responseMemory?.begin();
    if (this.#reserved === undefined) {
      this.#reserved = this.#hold?.grow(bytes, this.#replicator.deadline(this.#options));
      // Avoid an unhandled rejection if the wait for memory fails. `restart` awaits this promise and reports
      // its error, but may not be called until a later turn.
      this.#reserved?.catch(() => undefined);
    }
    if (this.#reserved !== undefined) throw MUST_WAIT;
  }

  /** Aborts the read even if it need not wait for memory, so that `restart` runs it again later. */
  unwind(): never {
    this.#reserved ??= Promise.resolve();
    throw MUST_WAIT;
  }

  /**
   * Call this when the read is done, with the final size of its response. Counts the response against the
   * memory budget for responses. Throws `MUST_WAIT` if the read must wait for that memory and run again.
   */
  finish(sizeBytes: number): void {
    this.charge(0, sizeBytes);
    if (this.#hold === undefined && sizeBytes > UNCOUNTED_RESPONSE_BYTES) this.#countMedium(sizeBytes);
    // Keep the response's memory reserved a little longer. The connection counts a response against the
    // memory budget only when it writes the response to the socket. One read index can unblock many reads,
    // which all finish before the first response is written. If each released its memory here, none of those
    // responses would be counted in between.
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

  /**
   * Gives up a read that threw `error`, and releases its reservation. It is for a caller that retries with a
   * smaller read instead of waiting for memory. Rethrows `error` unless it is `MUST_WAIT`, the signal that no
   * memory was free.
   */
  cancel(error: unknown): void {
    this.release();
    if (error !== MUST_WAIT) throw error;
  }

  /**
   * Handles an error that the read has thrown. If it is `MUST_WAIT`, the signal that no response memory was
   * free, waits for the memory and then repeats the read by calling `reread`. Rethrows any other error.
   */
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

/**
 * A list response, such as all leases, up to this size is built without reserving memory first. It counts
 * against the budget for responses afterwards.
 */
const FREE_LISTING_BYTES = 64 * 1024;
/**
 * Building a list response above this size blocks the event loop for tens of milliseconds. So `buildListing`
 * first waits briefly, and checks that the client is still connected.
 */
const LONG_LISTING_BYTES = 2 * 1024 * 1024;
/** The memory that one item of a list response takes beyond its own bytes: its objects and its JSON text. */
export const LISTED_ITEM_BYTES = 128;

/**
 * Builds a listing, such as all leases, within the response budget. One read barrier can unblock many such
 * calls at once, and their responses could together exhaust the memory.
 *
 * A long listing is built only after a short delay, and only if its client is still connected. Node.js
 * accepts one connection per turn, and notices only in a later turn that the client has disconnected. Without
 * the delay, the node would build a whole listing for every waiting connection whose client has already given
 * up.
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
