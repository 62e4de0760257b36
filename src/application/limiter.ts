/**
 * `kvorum/limiter`: a rate limiter with fixed windows, decided by the store in one atomic write.
 *
 *     ['limiter', ...key, windowMs]  ->  FULL minus the cost allowed so far; expires with the window
 *
 * The store compares values as bytes, so the counter runs down from FULL and always has 16 digits.
 *
 * Invariants:
 * - A window never allows more than the limit, and a refused call uses up nothing.
 * - Comparisons still see a counter that has expired but is not yet deleted, whereas an increment restarts it
 *   from 0. A counter of 0 or less therefore counts as missing, and the call that produced it is repeated.
 */
import { stringCodec } from '../client/codecs.ts';
import { internalsOf } from '../client/internals.ts';
import { checkKey, flatKey } from '../client/requests/key_range.ts';
import { KnownOptions } from '../client/requests/known_options.ts';
import { CALL, wholeFrom } from '../client/requests/option_names.ts';
import { isTuple } from '../client/requests/tuples.ts';
import type { AnyKey, CallOptions, Store, TxnOperation, TxnRequest } from '../client/types/store_types.ts';
import { invalidArgument, KvError } from '../foundation/errors.ts';

export interface RateLimitOptions extends CallOptions {
  /** The total cost that one window allows. */
  readonly limit: number;
  /** The length of a window, which begins with its first call. Each length has a counter of its own. */
  readonly windowMs: number;
  /** What this call uses up if it is allowed. Defaults to 1. */
  readonly cost?: number | undefined;
}

export interface RateLimitResult {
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
  cost: wholeFrom(1),
  ...CALL,
});
const FULL = 9e15;
/** A higher limit acts as this one, which leaves the counter its 16 digits. */
const MAX_LIMIT = 8e15;
/** A further attempt is needed only if a whole window has passed since the previous one. */
const MAX_ATTEMPTS = 16;

/**
 * Counts a call against the limit of `key`, and says whether it is allowed.
 * @throws KvError INVALID_ARGUMENT, or any write error
 */
export async function rateLimit<In, Out, K>(
  store: Store<In, Out, K>,
  key: AnyKey,
  options: RateLimitOptions,
): Promise<RateLimitResult> {
  const { core, limits } = internalsOf(store);
  const { limit, windowMs, cost = 1, ...call } = core.checked(OPTIONS, options, undefined);
  if (limit === undefined || windowMs === undefined)
    throw invalidArgument('rateLimit needs limit and windowMs, such as { limit: 100, windowMs: 60_000 }');
  checkKey(flatKey(key), limits.maxKeyBytes);
  const counter = ['limiter', ...(isTuple(key) ? key : [key]), windowMs];
  const maxUsed = Math.min(limit, MAX_LIMIT) - cost;
  const request = spendRequest(counter, cost, maxUsed, windowMs);
  const counters = store.withCodec(stringCodec).withTupleKeys();

  for (let attempt = 0; attempt < MAX_ATTEMPTS; attempt++) {
    const [write, read] = (await counters.txn(request, call)).results;
    const entry = read?.type === 'get' ? read.entry : undefined;
    const left = Number(entry?.value);
    if (left <= 0) continue;
    if (entry?.expiresAtMs === undefined || entry.value.length !== String(FULL).length)
      throw invalidArgument("the key of this rate limit holds other data: keep keys below ['limiter'] free");
    const allowed = write?.type === 'txn' ? write.succeeded : maxUsed >= 0;
    const used = FULL - left;
    const count = allowed ? used : used + cost;
    return { allowed, count, remaining: Math.max(0, limit - used), resetAtMs: entry.expiresAtMs };
  }
  throw new KvError('CONFLICT', `a window of ${windowMs} ms ends faster than a write: raise windowMs`);
}

/** Spends `cost` if at most `maxUsed` is used up, and then reads the counter. */
function spendRequest(key: AnyKey, cost: number, maxUsed: number, ttlMs: number): TxnRequest<string> {
  const spend = (amount: number): TxnOperation<string>[] => [
    { type: 'increment', key, by: 0 - amount, ttlMs, keepTtl: true },
  ];
  const canFit = maxUsed >= 0;
  const fits = { key, op: '>', value: String(canFit ? FULL - maxUsed - 1 : FULL) } as const;
  const read = { type: 'get', key } as const;
  return {
    compare: [{ key, op: '>', value: '0' }],
    // A refusal spends 0 to find out whether the window has ended.
    then: [{ type: 'txn', compare: [fits], then: spend(cost), else: spend(0) }, read],
    else: [{ type: 'put', key, value: String(canFit ? FULL - cost : FULL), ttlMs }, read],
  };
}
