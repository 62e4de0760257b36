/**
 * Exposes a watch on an in-process service as an async iterable.
 *
 * Invariant: the queue is bounded. The watch pauses after `BatchQueue.LIMIT` batches and resumes once they
 * are consumed.
 */
import { KvError } from '../foundation/errors.ts';
import type { Timers } from '../foundation/ports.ts';
import type { CallOptions, Service, WatchHandle, WatchSink } from '../service/service.ts';
import type { WatchBatch, WatchRequest } from '../wire/messages/messages.ts';

const CONSUMER_BYTES = 4 * 1024;

/**
 * Yields batches until the signal aborts. Ends only by throwing.
 * @throws KvError CANCELLED, or the error that ends the watch
 */
export async function* watchBatches(
  service: Pick<Service, 'watch'>,
  request: WatchRequest,
  options: CallOptions,
  signal: AbortSignal | undefined,
  queue: BatchQueue = new BatchQueue(),
  timers?: Timers,
): AsyncGenerator<WatchBatch, void, undefined> {
  const abort = (): void => queue.fail(new KvError('CANCELLED', 'the watch was cancelled'));
  signal?.addEventListener('abort', abort, { once: true });
  let handle: WatchHandle | undefined;
  const { progressMs } = request;
  const asking = progressMs === undefined ? undefined : timers?.every(progressMs, () => handle?.progress());
  try {
    if (signal?.aborted) abort();
    handle = await service.watch(request, queue, options);
    for (;;) {
      const batch = await queue.next();
      if (queue.drained) handle.resume();
      yield batch;
    }
  } finally {
    signal?.removeEventListener('abort', abort);
    asking?.cancel();
    handle?.cancel();
  }
}

/** Buffers the batches that the node pushes until the consumer pulls them. */
export class BatchQueue implements WatchSink {
  /** The watch pauses once this many batches are queued. */
  static readonly LIMIT = 64;
  readonly heapBytes: number;
  readonly #batches: WatchBatch[] = [];
  #error: unknown;
  #wake: (() => void) | undefined;

  /** @param heapBytes What the consumer holds, with the generators that lead to it. */
  constructor(heapBytes = CONSUMER_BYTES) {
    this.heapBytes = heapBytes;
  }

  get drained(): boolean {
    return this.#batches.length === 0;
  }

  deliver(batch: WatchBatch): boolean {
    this.#batches.push(batch);
    this.#wake?.();
    return this.#batches.length < BatchQueue.LIMIT;
  }

  end(error: Error): void {
    this.fail(error);
  }

  fail(error: unknown): void {
    this.#error ??= error;
    this.#wake?.();
  }

  async next(): Promise<WatchBatch> {
    for (;;) {
      const batch = this.#batches.shift();
      if (batch !== undefined) return batch;
      if (this.#error !== undefined) throw this.#error;
      await new Promise<void>((resolve) => {
        this.#wake = resolve;
      });
      this.#wake = undefined;
    }
  }
}
