/**
 * Enforces signals and timeouts for callees that do not fully support them, such as an in-process service or
 * a worker thread's mailbox.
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
import { cancelled } from './deadline.ts';

/** Extra time for the callee to report its own, more specific timeout error. */
const GRACE_MS = 150;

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
      signal?.removeEventListener('abort', onAbort);
      timer?.cancel();
      settle();
    };
    const onAbort = (): void => finish(() => reject(cancelled(mutates)));
    const onTimeout = (): void =>
      finish(() =>
        reject(new KvError('TIMEOUT', `no answer within ${limitMs} ms`, { maybeApplied: mutates })),
      );
    const timer = limitMs === undefined ? undefined : timers?.after(limitMs + GRACE_MS, onTimeout);
    signal?.addEventListener('abort', onAbort, { once: true });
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
