/**
 * Limits the heap used by remote clients' pending transactions, by counting their operations.
 *
 * The limit on the encoded size of pending writes (`node.maxPendingBytes`) does not protect the heap. A put
 * of a short key takes about twenty bytes in a request, but a waiting write holds it as several objects, and
 * in up to three copies. So each operation is charged `OPERATION_BYTES`: a transaction of 1,000 puts counts
 * as about 1 MB until it has its outcome.
 *
 * Invariant: if no other transaction is being counted, a transaction of any size is admitted.
 */
import { KvError } from '../../foundation/errors.ts';
import type { MaybePromise } from '../../foundation/record.ts';
import { heapShareBytes } from '../../storage/process_memory.ts';

const OPERATION_BYTES = 1024;
/**
 * A transaction with up to this many operations does not count towards the heap limit for pending
 * transactions, so it is admitted even when large transactions have filled that limit. It needs no counting,
 * because the server already sets aside a fixed amount of heap for every running call.
 */
export const UNCOUNTED_OPERATIONS = 16;

export class OperationHeap {
  limitBytes = heapShareBytes('pendingOperations');
  heldBytes = 0;

  /**
   * Calls `submit`, and counts the transaction's operations towards `limitBytes` until it has its outcome.
   * @throws KvError OVERLOADED if the operations of all pending transactions would together exceed
   * `limitBytes`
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
