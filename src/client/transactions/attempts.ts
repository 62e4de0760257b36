/**
 * Runs a transaction's function until an attempt commits.
 *
 * After a conflict, the next attempt takes a lock on what the last one has touched (key_locks.ts), and other
 * transactions wait for that lock. A hurried call passes the locks (function_waits.ts). Two exceptions keep
 * that from starving anyone: a function that has lost a conflict waits for its lock however long it takes,
 * and no call passes a running attempt whose transaction has lost under a lock before. A deadline ends both
 * of these waits.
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
import { type Footprint, findRead, type KeyLock, KeyLocks } from './key_locks.ts';
import type { Ticket } from './ticket.ts';

const DEFAULT_ATTEMPTS = 64;
const MAX_PAUSE_MS = 500;
/** A compaction may overtake a short transaction by chance, but overtakes a slow one every time. */
const MAX_COMPACTED_ATTEMPTS = 3;
/** An embedded store needs no timer for these, so they also work where a test has stopped the timers. */
const PROMPT_ATTEMPTS = 8;
/**
 * A lock lasts at most this long, plus a multiple of the first attempt's time. Its function may be waiting
 * for a transaction that it has not called itself, which waits for the lock.
 */
const LOCK_MS = 250;
const LOCK_FACTOR = 4;

/**
 * @param call The caller's ticket, if it has one.
 * @throws KvError CONFLICT, COMPACTED, TIMEOUT, CANCELLED, any error of a write, or what `work` throws
 */
export async function runAttempts<T>(
  core: StoreCore,
  work: (attempt: Attempt) => T | Promise<T>,
  { signal, timeoutMs, maxAttempts = DEFAULT_ATTEMPTS }: TransactionOptions,
  call: Ticket = core.order.placeOfCall(),
): Promise<T> {
  const { clock, random } = core.ports;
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
  /** The last attempt's, if the next one must not be passed. */
  let guarded: Footprint | undefined;
  let mayPass = true;
  for (let attempts = 1, compacted = 0, losses = 0; ; attempts++) {
    const attempt = new Attempt(core, callOptions);
    let gaveWay = false;
    try {
      if (lock?.ready !== undefined) await waitFor(core, call, lock.ready, mayPass, callOptions());
      if (guarded !== undefined) await takeGuard(core, call, guarded, callOptions());
      if (lock !== undefined) {
        hold(call, lock.end);
        const limit = core.ports.timers.after(lockMs!, () => call.releaseLock?.());
        hold(call, () => limit.cancel());
      }
      core.checkOpen();
      callOptions();
      const result = await (lock === undefined
        ? attempt.resultOf(work(attempt))
        : core.order.functions.follow(call, () => attempt.resultOf(work(attempt))));
      attempt.end();
      const { keyLocks: locks } = core;
      // An enclosing transaction that holds a lock waits for this one.
      if (locks !== undefined && !locks.isEmpty && !call.ancestors().some((one) => one.releaseLock)) {
        const { footprint } = attempt;
        const others =
          lock === undefined && !call.isHurried ? locks.conflictsWith(footprint.writes) : undefined;
        gaveWay = others !== undefined && attempts < maxAttempts && locks.overwrites(footprint);
        if (others !== undefined && !gaveWay) await waitFor(core, call, others, true, callOptions());
        if (!gaveWay && guarded === undefined && (call.isHurried || others !== undefined))
          await takeGuard(core, call, { reads: [], ranges: [], writes: footprint.writes }, callOptions());
      }
      if (!gaveWay && (await attempt.commit())) {
        if (call.enclosing !== undefined) noteNestedWrites(call, attempt);
        return result;
      }
    } catch (error) {
      attempt.end();
      if (error instanceof KvError && error.code === 'COMPACTED' && !error.maybeApplied) {
        if (++compacted >= Math.min(MAX_COMPACTED_ATTEMPTS, maxAttempts)) throw tooOld(error);
      } else if (!attempt.isOutdated) throw withCallerStack(error);
    } finally {
      call.releaseLock?.();
      lock?.end();
    }
    const { footprint } = attempt;
    const spoiled = call.nestedWrites && findRead(call.nestedWrites, footprint);
    if (spoiled !== undefined) throw conflictWithItself(spoiled, attempts);
    if (attempts >= maxAttempts) throw await conflict(attempt, attempts);
    call.nestedWrites = attempt.hasCollections ? [] : undefined;
    lockMs ??= LOCK_MS + LOCK_FACTOR * (clock.monotonicMs() - startMs);
    if (call.hasFunction && !gaveWay) mayPass = false;
    guarded = !mayPass && (lock !== undefined || attempts + 1 >= maxAttempts) ? footprint : undefined;
    // A lock does not hold back other processes, or writes outside transactions.
    if (lock !== undefined && ++losses > (core.isRemote ? 0 : PROMPT_ATTEMPTS)) {
      const pauseMs = backoffMs(1, MAX_PAUSE_MS, attempts) * random.next();
      const delayMs = Math.min(pauseMs, callOptions().timeoutMs ?? pauseMs);
      await sleep(core.ports, delayMs, streamSignal(core, signal));
    }
    core.keyLocks ??= new KeyLocks();
    lock = core.keyLocks.take(footprint);
  }
}

/** Takes a lock that no call passes, for an attempt that must not starve or a commit that may spoil one. */
async function takeGuard(
  core: StoreCore,
  call: Ticket,
  footprint: Footprint,
  options: ChannelOptions,
): Promise<void> {
  core.guardedLocks ??= new KeyLocks();
  const guard = core.guardedLocks.take(footprint);
  if (guard.ready !== undefined) await waitFor(core, call, guard.ready, false, options);
  hold(call, guard.end);
}

/** Adds to what the call's `releaseLock` does. */
function hold(call: Ticket, release: () => void): void {
  const releaseEarlier = call.releaseLock;
  call.releaseLock = () => {
    releaseEarlier?.();
    release();
    call.releaseLock = undefined;
  };
}

/** Returns early if the call is cancelled, or after half of its remaining time, so that it can go ahead. */
async function waitFor(
  { ports, order }: StoreCore,
  call: Ticket,
  locks: Promise<unknown>,
  mayPass: boolean,
  { signal, timeoutMs }: ChannelOptions,
): Promise<void> {
  if (signal === undefined && timeoutMs === undefined)
    return order.functions.awaitLocks(call, locks, mayPass);
  const done = new AbortController();
  const stop = signal === undefined ? done.signal : AbortSignal.any([signal, done.signal]);
  const givenUp = sleep(ports, (timeoutMs ?? Number.MAX_SAFE_INTEGER) / 2, stop);
  await order.functions.awaitLocks(call, Promise.race([locks, givenUp]), mayPass);
  done.abort();
}

/** Tells the enclosing transactions that their own functions have written these keys. */
function noteNestedWrites(call: Ticket, { writes }: Attempt): void {
  for (const { nestedWrites } of call.ancestors()) nestedWrites?.push(...writes.keys);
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
