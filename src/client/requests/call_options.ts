/**
 * Cancels calls by their signals. Also enforces signals and timeouts for callees that do not fully support
 * them, such as an in-process service or a worker thread's mailbox.
 *
 * Invariants:
 * - A call never starts if its signal is already aborted.
 * - A later abort or timeout rejects the caller's promise, but the operation keeps running.
 * - No listener or timer outlives the call.
 */
import { KvError } from '../../foundation/errors.ts';
import type { Timers } from '../../foundation/ports.ts';
import type { MaybePromise } from '../../foundation/record.ts';
import type { ChannelOptions } from '../types/channel.ts';

/** Extra time for the callee to report its own, more specific timeout error. */
export const GRACE_MS = 150;

export function cancelled(maybeApplied: boolean): KvError {
  return new KvError('CANCELLED', 'the call was cancelled by its signal', { maybeApplied });
}

class AbortHandlers extends Set<() => void> {
  readonly run = (): void => {
    for (const handler of this) handler();
  };
}

const abortHandlers = new WeakMap<AbortSignal, AbortHandlers>();

/**
 * Runs `handler` when the signal aborts, and returns a function that unregisters it. All calls under one
 * signal share one listener, because adding a listener takes time in proportion to their number.
 */
export function onAbort(signal: AbortSignal, handler: () => void): () => void {
  const handlers = abortHandlers.get(signal) ?? new AbortHandlers();
  if (handlers.size === 0) {
    abortHandlers.set(signal, handlers);
    signal.addEventListener('abort', handlers.run);
  }
  handlers.add(handler);
  return () => {
    if (handlers.delete(handler) && handlers.size === 0) signal.removeEventListener('abort', handlers.run);
  };
}

/**
 * Runs a call under its signal and timeout.
 * @param mutates Whether the call may still modify state after it is cancelled or times out.
 * @param timers If undefined, the callee enforces the timeout.
 * @throws KvError CANCELLED or TIMEOUT, either synchronously or as a rejection
 */
export function withSignalAndTimeout<T>(
  { signal, timeoutMs }: ChannelOptions,
  mutates: boolean,
  timers: Timers | undefined,
  call: () => MaybePromise<T>,
): MaybePromise<T> {
  if (signal?.aborted) throw cancelled(false);
  const result = call();
  if (!(result instanceof Promise)) return result;
  const limitMs = timers === undefined ? undefined : timeoutMs;
  if (signal === undefined && limitMs === undefined) return result;
  return new Promise((resolve, reject) => {
    const finish = (settle: () => void): void => {
      ignoreSignal?.();
      timer?.cancel();
      settle();
    };
    const onTimeout = (): void =>
      finish(() =>
        reject(new KvError('TIMEOUT', `request timed out after ${limitMs} ms`, { maybeApplied: mutates })),
      );
    const timer = limitMs === undefined ? undefined : timers?.after(limitMs + GRACE_MS, onTimeout);
    const ignoreSignal = signal && onAbort(signal, () => finish(() => reject(cancelled(mutates))));
    result.then(
      (value) => finish(() => resolve(value)),
      (error) => finish(() => reject(error)),
    );
  });
}

/**
 * Yields a stream's chunks until the signal aborts.
 * @throws KvError CANCELLED
 */
export async function* chunksUntilAborted<T>(
  chunks: AsyncIterable<T>,
  signal: AbortSignal | undefined,
): AsyncGenerator<T, void, undefined> {
  for await (const chunk of chunks) {
    if (signal?.aborted) throw cancelled(false);
    yield chunk;
  }
}
