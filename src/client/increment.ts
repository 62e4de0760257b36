/**
 * Increments a counter with one write. Nodes refuse that write until their upgrade is finished, and earlier
 * releases do not know it; the counter is then changed by compare-and-set.
 *
 * Invariant: compare-and-set increments that arrive while one is in flight for the same key wait, and those
 * of one group are batched into one transaction. Callers that share a `Counters` therefore never conflict.
 */
import { ChurnMap } from '../foundation/churn_map.ts';
import { invalidArgument, KvError } from '../foundation/errors.ts';
import type { Clock } from '../foundation/ports.ts';
import type { MaybePromise } from '../foundation/record.ts';
import type { IncrementOp } from '../kv/model/command.ts';
import { addToCounter } from '../kv/model/counters.ts';
import { userKey } from '../kv/model/keyspace.ts';
import type { KeyEntry, Store } from './types/store_types.ts';

/** After a refusal, increments use compare-and-set for this long before one tries the single write again. */
const REFUSAL_MS = 10_000;

/** The store methods that compare-and-set uses. */
export type CounterStore = Pick<Store, 'getEntry' | 'txn'>;

interface PendingIncrement {
  readonly store: CounterStore;
  readonly group: string;
  readonly operation: IncrementOp;
  readonly resolve: (sum: number) => void;
  readonly reject: (error: unknown) => void;
}

export class Counters {
  /** Set once the store has taken the single write. Until then, later writes wait for an increment's end. */
  isAtomic = false;
  readonly #clock: Clock;
  #refusedUntilMs = 0;
  /** Queued increments by key. A key is present while an increment is in flight for it. */
  readonly #queued = new ChurnMap<string, PendingIncrement[]>();

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /**
   * Returns the sum, from `write` if the store takes it, and otherwise from `compareAndSet`.
   * @throws KvError INVALID_ARGUMENT, or any write error
   */
  increment(
    { ttlMs, keepTtl }: IncrementOp,
    write: () => MaybePromise<number>,
    compareAndSet: () => Promise<number>,
  ): MaybePromise<number> {
    // Compare-and-set cannot keep the expiry, which every increment of a window after the first has to do.
    if (keepTtl && ttlMs > 0) return write();
    if (this.#refusedUntilMs !== 0 && this.#clock.monotonicMs() < this.#refusedUntilMs)
      return compareAndSet();
    const sum = write();
    if (!(sum instanceof Promise)) return sum;
    return sum.catch((error: unknown) => {
      if (!(error instanceof KvError) || error.code !== 'UNSUPPORTED' || error.maybeApplied) throw error;
      this.#refusedUntilMs = this.#clock.monotonicMs() + REFUSAL_MS;
      return compareAndSet();
    });
  }

  /**
   * @param group Only increments of the same group share a transaction, which uses the first one's `store`.
   * @throws KvError INVALID_ARGUMENT, or any transaction error
   */
  compareAndSet(store: CounterStore, operation: IncrementOp, group = ''): Promise<number> {
    return new Promise((resolve, reject) => {
      const addition = { store, group, operation, resolve, reject };
      const name = Buffer.from(operation.key).toString('latin1');
      const waiting = this.#queued.get(name);
      if (waiting !== undefined) {
        waiting.push(addition);
        return;
      }
      this.#queued.set(name, [addition]);
      void this.#drainQueue(name, userKey(operation.key));
    });
  }

  async #drainQueue(name: string, key: Uint8Array): Promise<void> {
    for (let waiting = this.#queued.get(name) ?? []; waiting.length > 0; ) {
      const { store, group } = waiting[0]!;
      const additions = waiting.filter((one) => one.group === group);
      const others = waiting.filter((one) => one.group !== group);
      this.#queued.set(name, others);
      try {
        await this.#applyBatch(store, key, additions);
      } catch (error) {
        for (const { reject } of additions) reject(error);
      }
      waiting = this.#queued.get(name) ?? [];
    }
    this.#queued.delete(name);
  }

  async #applyBatch(
    store: CounterStore,
    key: Uint8Array,
    additions: readonly PendingIncrement[],
  ): Promise<void> {
    let remaining = additions;
    for (let entry = await store.getEntry(key); ; ) {
      const { possible, sums, ttlMs } = runningTotals(entry, remaining);
      // A retry must not apply increments that were already rejected.
      remaining = possible;
      const value = sums.at(-1);
      if (value === undefined) return;
      const { succeeded, results } = await store.txn({
        compare: [{ key, modRevision: entry?.modRevision ?? 0 }],
        then: [{ type: 'put', key, value: String(value), ttlMs, ignoreLease: entry?.lease !== undefined }],
        else: [{ type: 'get', key }],
      });
      if (succeeded) {
        for (const [at, { resolve }] of possible.entries()) resolve(sums[at]!);
        return;
      }
      // Another client changed the key first. Retry with its current value.
      const [found] = results;
      entry = found?.type === 'get' ? found.entry : undefined;
    }
  }
}

interface RunningTotals {
  readonly possible: readonly PendingIncrement[];
  /** The counter's value after each accepted increment. */
  readonly sums: readonly number[];
  readonly ttlMs: number | undefined;
}

/** Computes the running totals, rejecting invalid increments individually. */
function runningTotals(entry: KeyEntry | undefined, additions: readonly PendingIncrement[]): RunningTotals {
  const possible: PendingIncrement[] = [];
  const sums: number[] = [];
  let value = entry?.value;
  let expires = entry?.expiresAtMs !== undefined;
  let ttlMs = 0;
  for (const addition of additions) {
    const { operation, reject } = addition;
    const sum = addToCounter(value, operation);
    if (typeof sum !== 'number') reject(new KvError(sum.code, sum.message));
    else if (expires && operation.keepTtl) reject(invalidArgument(CANNOT_KEEP_EXPIRY));
    else {
      possible.push(addition);
      sums.push(sum);
      value = Buffer.from(String(sum));
      ttlMs = operation.ttlMs;
      expires = ttlMs > 0;
    }
  }
  return { possible, sums, ttlMs: ttlMs || undefined };
}

const CANNOT_KEEP_EXPIRY =
  "cannot keep the key's expiry until the cluster upgrade is finished: set ttlMs, or keepTtl: false for no expiry";
