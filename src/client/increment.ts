/**
 * Atomic integer counters, stored as decimal text.
 *
 * Invariant: increments that arrive while one is in flight for the same key wait, and those of one group are
 * batched into one transaction. Callers that share a `Counters` therefore never conflict.
 */
import { invalidArgument } from '../foundation/errors.ts';
import type { Key, KeyEntry, Store } from './types/store_types.ts';

/** The store methods that counters use. */
export type CounterStore = Pick<Store, 'getEntry' | 'txn'>;

interface PendingIncrement {
  readonly store: CounterStore;
  readonly group: string;
  readonly by: number;
  readonly ttlMs: number | undefined;
  readonly resolve: (sum: number) => void;
  readonly reject: (error: unknown) => void;
}

export class Counters {
  /** Queued increments by key. A key is present while an increment is in flight for it. */
  readonly #queued = new Map<string, PendingIncrement[]>();

  /**
   * @param group Only increments of the same group share a transaction, which uses the first one's `store`.
   * @throws KvError INVALID_ARGUMENT, or any transaction error
   */
  add(store: CounterStore, key: Key, by: number, ttlMs: number | undefined, group = ''): Promise<number> {
    if (!Number.isSafeInteger(by)) throw invalidArgument(`by is ${by}, allowed: whole numbers`);
    return new Promise((resolve, reject) => {
      const addition = { store, group, by, ttlMs, resolve, reject };
      const name = Buffer.from(key).toString('latin1');
      const waiting = this.#queued.get(name);
      if (waiting !== undefined) {
        waiting.push(addition);
        return;
      }
      this.#queued.set(name, [addition]);
      void this.#drainQueue(name, Buffer.from(key));
    });
  }

  async #drainQueue(name: string, key: Key): Promise<void> {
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

  async #applyBatch(store: CounterStore, key: Key, additions: readonly PendingIncrement[]): Promise<void> {
    let remaining = additions;
    for (let entry = await store.getEntry(key); ; ) {
      const { possible, sums, ttlMs } = runningTotals(key, entry, remaining);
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

/**
 * Computes the running totals, rejecting invalid increments individually.
 * @throws KvError INVALID_ARGUMENT if the stored value is not an integer
 */
function runningTotals(
  key: Key,
  entry: KeyEntry | undefined,
  additions: readonly PendingIncrement[],
): RunningTotals {
  const possible: PendingIncrement[] = [];
  const sums: number[] = [];
  let sum = parseCounter(key, entry);
  let expires = entry?.expiresAtMs !== undefined;
  let ttlMs: number | undefined;
  for (const addition of additions) {
    const next = sum + addition.by;
    if (!Number.isSafeInteger(next)) {
      addition.reject(invalidArgument(`${sum} and ${addition.by} are more than a number can hold exactly`));
    } else if (expires && addition.ttlMs === undefined) {
      addition.reject(invalidArgument('the key expires: say with ttlMs when it does from now on; 0: never'));
    } else {
      possible.push(addition);
      sums.push(next);
      sum = next;
      ttlMs = addition.ttlMs ?? ttlMs;
      expires = ttlMs !== undefined && ttlMs > 0;
    }
  }
  return { possible, sums, ttlMs };
}

function parseCounter(key: Key, entry: KeyEntry | undefined): number {
  if (entry === undefined) return 0;
  const text = Buffer.from(entry.value).toString();
  const number = Number(text);
  if (/^[+-]?\d+$/.test(text.trim()) && Number.isSafeInteger(number)) return number;
  const name = JSON.stringify(Buffer.from(key).toString());
  throw invalidArgument(`the value of ${name} is no whole number: ${JSON.stringify(text.slice(0, 40))}`);
}
