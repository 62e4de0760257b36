/**
 * Bounds the heap that the pending transactions of remote clients take, by counting their operations.
 *
 * The limit on pending bytes is not enough for that. A put of a short key takes about twenty bytes in a
 * request, but a waiting write holds it as several objects, and in up to three copies. So each operation is
 * charged `OPERATION_BYTES`: a transaction of 1,000 puts counts as about 1 MB until it has its outcome.
 *
 * Invariant: while nothing is held, a transaction of any size is admitted.
 */
import { KvError } from '../../foundation/errors.ts';
import type { MaybePromise } from '../../foundation/record.ts';
import { heapShareBytes } from '../../storage/process_memory.ts';

const OPERATION_BYTES = 1024;
/**
 * Transactions with up to this many operations are not counted, so they are admitted even when large ones
 * fill the limit. The heap that is charged for every running call covers them.
 */
export const UNCOUNTED_OPERATIONS = 16;

export class OperationHeap {
  limitBytes = heapShareBytes('pendingOperations');
  heldBytes = 0;

  /**
   * Counts a transaction's operations until `submit` has its outcome.
   * @throws KvError OVERLOADED
   */
  hold<T>(operations: number, submit: () => MaybePromise<T>): MaybePromise<T> {
    const bytes = operations * OPERATION_BYTES;
    if (this.heldBytes > 0 && this.heldBytes + bytes > this.limitBytes)
      throw new KvError(
        'OVERLOADED',
        `too many operations in pending transactions (heap_writes, ${this.limitBytes} bytes); try again`,
      );
    const outcome = submit();
    if (!(outcome instanceof Promise)) return outcome;
    this.heldBytes += bytes;
    const release = (): void => {
      this.heldBytes -= bytes;
    };
    outcome.then(release, release);
    return outcome;
  }
}
