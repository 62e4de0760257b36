/**
 * `kvorum/limiter`: a rate limiter with fixed windows, decided by the store in one atomic write.
 *
 *     ['limiter', ...key, windowMs]  ->  FULL minus the cost allowed so far; expires with the window
 *
 * The store compares values as bytes, so the counter runs down from FULL and always has 16 digits.
 * At feature level 7, a call is one increment with bounds (bounded_increments.ts). Below it, a call is a
 * transaction. Both keep the same counter, so processes of either kind share a limit.
 *
 * Invariants:
 * - A window never allows more than the limit, and a refused call uses up nothing.
 * - Comparisons still see a counter that has expired but is not yet deleted, whereas an increment restarts it
 *   from 0. A counter of 0 or less therefore counts as missing, and the call that produced it is repeated.
 */

import { internalsOf } from '../client/internals.ts';
import { KeyRequest } from '../client/requests/get_many.ts';
import { checkKey, flatKey, storedKeyOf } from '../client/requests/key_range.ts';
import { KnownOptions } from '../client/requests/known_options.ts';
import { amountOf } from '../client/requests/operations.ts';
import { CALL, wholeFrom } from '../client/requests/option_names.ts';
import { readOptionsOf } from '../client/requests/ranges.ts';
import { isTuple } from '../client/requests/tuples.ts';
import { StoreTime } from '../client/store_time.ts';
import type { AnyKey, CallOptions, Store } from '../client/types/store_types.ts';
import { nameOf } from '../foundation/encoding/byte_views.ts';
import { invalidArgument, KvError } from '../foundation/errors.ts';
import type { StoredRecord } from '../foundation/record.ts';
import type { Compare, IncrementOp, Operation, TxnCommand } from '../kv/model/command.ts';
import { countAfter } from '../kv/model/counters.ts';
import { plainPut } from '../kv/model/steps.ts';
import { NO_WRITE_ID } from '../wire/commands/operation_codec.ts';
import { PLAIN_SELECTION } from '../wire/commands/selection_codec.ts';
import { BoundedIncrements } from './bounded_increments.ts';
import { spentCountersOf } from './spent_counters.ts';

/** The options of `rateLimit`. */
export interface RateLimitOptions extends CallOptions {
  /** The total cost that one window allows. A change applies at once. */
  readonly limit: number;
  /** The length of a window, which begins with its first call. Each length has a counter of its own. */
  readonly windowMs: number;
  /**
   * What this call uses up if it is allowed. Defaults to 1. With 0, it only reads the counter. That reserves
   * nothing and begins no window; before one, `count` is 0 and `resetAtMs` is one window from now. A cost
   * above `limit` is always refused.
   */
  readonly cost?: number;
}

/** Whether `rateLimit` allows a call, and the state of the window. */
export interface RateLimitResult {
  /** With a cost of 0, whether anything remains. */
  readonly allowed: boolean;
  /** The cost allowed before in this window, plus this call's. Above `limit` if the call is refused. */
  readonly count: number;
  /** The cost that this window still allows. */
  readonly remaining: number;
  /** The end of the window, as Unix time in milliseconds on the store's clock. */
  readonly resetAtMs: number;
}

const OPTIONS = new KnownOptions<RateLimitOptions>('rateLimit', {
  limit: wholeFrom(0),
  windowMs: wholeFrom(1),
  cost: wholeFrom(0),
  ...CALL,
});
const FULL = 9e15;
const MIN_OF_16_DIGITS = 1e15;
/** A higher limit acts as this one, which leaves the counter its 16 digits. */
const MAX_LIMIT = 8e15;
/** A further attempt is needed only if a whole window has passed since the previous one. */
const MAX_ATTEMPTS = 16;

/**
 * Counts a call against the limit of `key`, and says whether it is allowed. Windows are fixed, so twice the
 * limit can pass around the end of one. A store that has seen a counter used up refuses further calls by
 * itself, for up to a second or a tenth of the window.
 *
 * To reset a key, delete `['limiter', key, windowMs]`, or `['limiter', ...key, windowMs]` for a tuple. Other
 * processes notice within a second.
 * @throws KvError INVALID_ARGUMENT, or any write error
 */
export async function rateLimit<In, Out, K>(
  store: Store<In, Out, K>,
  key: AnyKey,
  options: RateLimitOptions,
): Promise<RateLimitResult> {
  const { core, limits } = internalsOf(store);
  const checked = core.checked(OPTIONS, options, undefined);
  const { limit, windowMs, signal } = checked;
  const cost = amountOf(checked, 'cost');
  if (limit === undefined || windowMs === undefined)
    throw invalidArgument('rateLimit needs limit and windowMs, such as { limit: 100, windowMs: 60_000 }');
  checkKey(flatKey(key), limits.maxKeyBytes);
  const counter = storedKeyOf(['limiter', ...(isTuple(key) ? key : [key]), windowMs], limits);
  const maxUsed = Math.min(limit, MAX_LIMIT) - cost;
  const resultOf = (allowed: boolean, used: number, resetAtMs: number): RateLimitResult => ({
    allowed,
    count: allowed ? used : used + cost,
    remaining: Math.max(0, limit - used),
    resetAtMs,
  });
  if (cost === 0) {
    const request = new KeyRequest(counter, readOptionsOf({}));
    const { revision, record } = await core.channel.get(request, checked);
    core.observeRevision(revision);
    const used = record && usedOf(record);
    if (used !== undefined) return resultOf(used < maxUsed, used, record!.expiresAtMs);
    return resultOf(limit > 0, 0, StoreTime.of(core).nowMs() + windowMs);
  }
  const spent = spentCountersOf(core);
  const known = spent.find(counter);
  if (known !== undefined && known.used > maxUsed && !signal?.aborted)
    return resultOf(false, known.used, known.resetAtMs);
  const { deletes } = spent;
  const decided = (allowed: boolean, used: number, resetAtMs: number): RateLimitResult => {
    if (deletes === spent.deletes && (used > maxUsed || known !== undefined))
      spent.note(counter, used, resetAtMs, windowMs);
    return resultOf(allowed, used, resetAtMs);
  };

  const bounds = { start: FULL, min: FULL - Math.min(limit, MAX_LIMIT) };
  const spend: IncrementOp = {
    type: 'increment',
    key: counter,
    by: -cost,
    ttlMs: windowMs,
    keepTtl: true,
    bounds,
  };
  const sent = BoundedIncrements.of(core).send(spend, checked);
  const sum = sent && (await sent);
  if (sum !== undefined) {
    const left = countAfter(spend, sum.value);
    if (left > 0) return decided(left === sum.value, usedFrom(left, sum.expiresAtMs!), sum.expiresAtMs!);
  }

  const command = spendCommand(counter, cost, maxUsed, windowMs);
  for (let attempt = 0; attempt < MAX_ATTEMPTS; attempt++) {
    const { succeeded, results } = core.accept('txn', await core.write(command, checked));
    const [write, read] = results;
    const record = read?.type === 'range' ? read.records[0] : undefined;
    const used = record && usedOf(record);
    if (record === undefined || used === undefined) continue;
    const isNew = write?.type === 'txn' && !write.succeeded;
    return decided(maxUsed >= 0 && (succeeded || isNew), used, record.expiresAtMs);
  }
  throw new KvError('CONFLICT', `a window of ${windowMs} ms ends faster than a write: raise windowMs`);
}

/**
 * Returns undefined for a counter that counts as missing.
 * @throws KvError INVALID_ARGUMENT
 */
function usedOf({ value, expiresAtMs }: StoredRecord): number | undefined {
  const left = Number(nameOf(value));
  return left <= 0 ? undefined : usedFrom(left, expiresAtMs);
}

/** @throws KvError INVALID_ARGUMENT if that is no counter of a limit */
function usedFrom(left: number, expiresAtMs: number): number {
  if (!expiresAtMs || !(left >= MIN_OF_16_DIGITS && left < 10 * MIN_OF_16_DIGITS))
    throw invalidArgument("the key of this rate limit holds other data: keep keys below ['limiter'] free");
  return FULL - left;
}

/** Spends `cost` if at most `maxUsed` is used up, and then reads the counter. */
function spendCommand(key: Uint8Array, cost: number, maxUsed: number, ttlMs: number): TxnCommand {
  const spend = (amount: number): Operation => ({
    type: 'increment',
    key,
    by: 0 - amount,
    ttlMs,
    keepTtl: true,
  });
  const isAbove = (amount: number): Compare[] => [
    {
      target: 'value',
      result: '>',
      key,
      end: undefined,
      value: Buffer.from(String(amount)),
      lease: 0n,
      number: 0,
    },
  ];
  const canFit = maxUsed >= 0;
  const value = Buffer.from(String(canFit ? FULL - cost : FULL));
  const begin = plainPut(key, value, ttlMs);
  const read = { ...PLAIN_SELECTION, type: 'range', key, end: undefined, revision: 0 } as const;
  return {
    type: 'txn',
    id: NO_WRITE_ID,
    compares: isAbove(canFit ? FULL - maxUsed - 1 : FULL),
    success: [spend(cost), read],
    // A refusal spends 0 to find out whether the window has ended.
    failure: [{ type: 'txn', compares: isAbove(0), success: [spend(0)], failure: [begin] }, read],
  };
}
