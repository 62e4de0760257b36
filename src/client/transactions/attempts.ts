/**
 * Runs a transaction's function until an attempt commits.
 *
 * Invariant: the function runs again only after an attempt that is known to have written nothing.
 */

import { backoffMs } from '../../foundation/backoff.ts';
import { withCallerStack } from '../../foundation/caller_stack.ts';
import { KvError } from '../../foundation/errors.ts';
import { sleep } from '../../foundation/sleep.ts';
import { cancelled } from '../requests/call_options.ts';
import { keyText } from '../requests/key_range.ts';
import { NO_OPTIONS, type StoreCore } from '../store_core.ts';
import { streamSignal } from '../store_streams.ts';
import type { ChannelOptions } from '../types/channel.ts';
import type { TransactionOptions } from '../types/store_types.ts';
import { Attempt } from './attempt.ts';
import { type KeyLock, KeyLocks } from './key_locks.ts';
import { findRead, NestedWrites } from './nested_writes.ts';

const DEFAULT_ATTEMPTS = 64;
const MAX_PAUSE_MS = 500;
/** A compaction may overtake a short transaction by chance, but overtakes a slow one every time. */
const MAX_COMPACTED_ATTEMPTS = 3;
/** An embedded store needs no timer for these, so they also work where a test has stopped the timers. */
const PROMPT_ATTEMPTS = 8;
/**
 * A lock lasts at most this long, plus a multiple of the first attempt's time. Its function may be waiting
 * for another transaction, which waits for the lock.
 */
const LOCK_MS = 250;
const LOCK_FACTOR = 4;

/** @throws KvError CONFLICT, COMPACTED, TIMEOUT, CANCELLED, any error of a write, or what `work` throws */
export async function runAttempts<T>(
  core: StoreCore,
  work: (attempt: Attempt) => T | Promise<T>,
  { signal, timeoutMs, maxAttempts = DEFAULT_ATTEMPTS }: TransactionOptions,
): Promise<T> {
  const { clock, random, timers } = core.ports;
  const startMs = clock.monotonicMs();
  const callOptions = (own: ChannelOptions = NO_OPTIONS): ChannelOptions => {
    if (signal?.aborted) throw cancelled(false);
    if (typeof timeoutMs !== 'number') return signal === undefined ? own : { signal, ...own };
    const leftMs = Math.ceil(startMs + timeoutMs - clock.monotonicMs());
    if (leftMs <= 0) throw new KvError('TIMEOUT', `the transaction did not commit within ${timeoutMs} ms`);
    return { signal, ...own, timeoutMs: Math.min(leftMs, own.timeoutMs ?? leftMs) };
  };
  let lock: KeyLock | undefined;
  let lockMs: number | undefined;
  const enclosing = core.nestedWrites?.enclosing;
  /** The keys that the function has written through other transactions, if it is being followed. */
  let nested: Uint8Array[] | undefined;
  for (let attempts = 1, compacted = 0, losses = 0; ; attempts++) {
    const attempt = new Attempt(core, callOptions);
    let limit: { cancel(): void } | undefined;
    let gaveWay = false;
    try {
      if (lock?.ready !== undefined) await waitFor(core, lock.ready, callOptions());
      limit = lock && timers.after(lockMs!, lock.end);
      core.checkOpen();
      callOptions();
      const result = await (nested === undefined
        ? attempt.resultOf(work(attempt))
        : core.nestedWrites!.follow(nested, () => attempt.resultOf(work(attempt))));
      attempt.end();
      const { keyLocks: locks } = core;
      // The enclosing transaction holds a lock, and waits for this one.
      if (lock === undefined && enclosing === undefined && locks !== undefined && !locks.isEmpty) {
        const { footprint } = attempt;
        const others = locks.conflictsWith(footprint.writes);
        gaveWay = others !== undefined && attempts < maxAttempts && locks.overwrites(footprint);
        if (others !== undefined && !gaveWay) await waitFor(core, others, callOptions());
      }
      if (!gaveWay && (await attempt.commit())) {
        enclosing?.push(...attempt.writes.keys);
        return result;
      }
    } catch (error) {
      attempt.end();
      if (error instanceof KvError && error.code === 'COMPACTED' && !error.maybeApplied) {
        if (++compacted >= Math.min(MAX_COMPACTED_ATTEMPTS, maxAttempts)) throw tooOld(error);
      } else if (!attempt.isOutdated) throw withCallerStack(error);
    } finally {
      limit?.cancel();
      lock?.end();
    }
    const spoiled = nested && findRead(nested, attempt.footprint);
    if (spoiled !== undefined) throw conflictWithItself(spoiled, attempts);
    if (attempts >= maxAttempts) throw await conflict(attempt, attempts);
    nested = attempt.hasCollections ? [] : undefined;
    if (nested !== undefined) core.nestedWrites ??= new NestedWrites();
    lockMs ??= LOCK_MS + LOCK_FACTOR * (clock.monotonicMs() - startMs);
    // A lock does not hold back other processes, or writes outside transactions.
    if (lock !== undefined && ++losses > (core.isRemote ? 0 : PROMPT_ATTEMPTS)) {
      const pauseMs = backoffMs(1, MAX_PAUSE_MS, attempts) * random.next();
      const delayMs = Math.min(pauseMs, callOptions().timeoutMs ?? pauseMs);
      await sleep(core.ports, delayMs, streamSignal(core, signal));
    }
    core.keyLocks ??= new KeyLocks();
    lock = core.keyLocks.take(attempt.footprint);
  }
}

/** Returns early if the call ends. */
async function waitFor(
  { ports }: StoreCore,
  lock: Promise<unknown>,
  { signal, timeoutMs }: ChannelOptions,
): Promise<unknown> {
  if (signal === undefined && timeoutMs === undefined) return lock;
  const done = new AbortController();
  const stop = signal === undefined ? done.signal : AbortSignal.any([signal, done.signal]);
  const givenUp = sleep(ports, timeoutMs ?? Number.MAX_SAFE_INTEGER, stop);
  return Promise.race([lock, givenUp]).finally(() => done.abort());
}

async function conflict(attempt: Attempt, attempts: number): Promise<KvError> {
  const keys = await attempt.changedKeys();
  const what = keys.length === 0 ? 'other writes' : `other writes to ${keys.join(', ')}`;
  const advice = 'if its own function writes there, it must write through tx';
  return new KvError(
    'CONFLICT',
    `the transaction conflicted with ${what} in each of ${attempts} attempts; ${advice}`,
    { details: { attempts, keys: keys.join(', ') } },
  );
}

function conflictWithItself(key: Uint8Array, attempts: number): KvError {
  const keys = keyText(key);
  return new KvError(
    'CONFLICT',
    `the transaction conflicted with a write of its own function to ${keys}, which took effect outside it; it must write through tx, as in collection.in(tx)`,
    { details: { attempts, keys } },
  );
}

function tooOld(cause: KvError): KvError {
  const message = `the transaction is too old: ${cause.message}; shorten it, or keep more history`;
  return new KvError('COMPACTED', message, { cause, details: cause.details });
}
