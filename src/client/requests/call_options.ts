/**
 * Signals and time-outs for calls of code that heeds them not at all or in part: a service in this process, a thread's mailbox.
 *
 * Invariants: a call whose signal was aborted before does not happen; one that is aborted later, or whose time is over, ends for its caller and goes on where it is carried out;
 * no listener and no timer outlasts the call.
 */
import { KvError } from '../../errors.ts';
import type { Timers } from '../../ports.ts';
import type { MaybePromise } from '../../record.ts';
import type { ChannelOptions } from '../types/channel.ts';
import { cancelled } from './deadline.ts';

/** What carries a call out says in this time why it took too long, if it can. */
const GRACE_MS = 150;

/**
 * Carries out a call within its options.
 * @param changes a call that was ended may still change something
 * @param timers undefined: the time-out is the callee's affair
 * @throws KvError CANCELLED and TIMEOUT, also as rejections
 */
export function withinOptions<T>(
  { signal, timeoutMs }: ChannelOptions,
  changes: boolean,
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
    const onAbort = (): void => finish(() => reject(cancelled(changes)));
    const late = (): void =>
      finish(() =>
        reject(new KvError('TIMEOUT', `no answer within ${limitMs} ms`, { maybeApplied: changes })),
      );
    const timer = limitMs === undefined ? undefined : timers?.after(limitMs + GRACE_MS, late);
    signal?.addEventListener('abort', onAbort, { once: true });
    result.then(
      (value) => finish(() => resolve(value)),
      (error) => finish(() => reject(error)),
    );
  });
}

/** The chunks of a stream until the signal is aborted. @throws KvError CANCELLED */
export async function* chunksUntilAborted<T>(
  chunks: AsyncIterable<T>,
  signal: AbortSignal | undefined,
): AsyncGenerator<T, void, undefined> {
  for await (const chunk of chunks) {
    if (signal?.aborted) throw cancelled(false);
    yield chunk;
  }
}
