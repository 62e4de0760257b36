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
import type { HeapShare } from '../../storage/heap_account.ts';

const OPERATION_BYTES = 1024;
/**
 * A transaction with up to this many operations does not count towards the heap limit for pending
 * transactions, so it is admitted even when large transactions have filled that limit. It needs no counting,
 * because the server already sets aside a fixed amount of heap for every running call.
 */
export const UNCOUNTED_OPERATIONS = 16;

/**
 * Calls `submit`, and reserves the heap of the transaction's operations until it has its outcome.
 * @throws KvError OVERLOADED
 */
export function holdOperations<T>(
  heap: HeapShare,
  count: number,
  submit: () => MaybePromise<T>,
): MaybePromise<T> {
  const bytes = count * OPERATION_BYTES;
  if (heap.heldBytes > 0 && bytes > heap.freeBytes)
    throw new KvError(
      'OVERLOADED',
      `too many operations in pending transactions (heap_writes, ${heap.limitBytes} bytes); try again`,
    );
  const outcome = submit();
  if (!(outcome instanceof Promise)) return outcome;
  heap.add(bytes);
  const release = (): void => heap.add(-bytes);
  outcome.then(release, release);
  return outcome;
}
