/**
 * In-memory read and write locks on keys and ranges, which a store's transactions take after a conflict
 * (attempts.ts). They are local to the store: nodes and other processes know nothing of them.
 *
 * Suppose that 100 transactions change one key at once. Without locks, each round of retries has one winner,
 * so the last transaction needs 100 attempts. With locks, the 99 losers queue up and need two attempts each.
 * The same queue keeps quick transactions from starving a slow one.
 *
 * Invariants:
 * - A lock waits only for locks that were taken before it, so the waits form no cycle.
 * - Locks decide only when a transaction runs. The comparisons in its commit decide whether it commits.
 */

import { nameOf } from '../../foundation/encoding/byte_views.ts';
import { ChurnMap } from '../../foundation/maps/churn_map.ts';
import { rangeContains } from '../../kv/model/keyspace.ts';
import type { StoredRange } from '../requests/key_range.ts';

/** What one attempt of a transaction has read and written. `reads` holds keys as Latin-1 strings. */
export interface Footprint {
  readonly reads: readonly string[];
  readonly ranges: readonly StoredRange[];
  readonly writes: readonly Uint8Array[];
}

export interface KeyLock {
  /** Resolves when the lock is granted. Undefined if it was granted at once. */
  readonly ready: Promise<unknown> | undefined;
  end(): void;
}

/**
 * The locks on one key or range: the newest write lock, and the read locks that were taken after it. Each
 * lock is represented by a promise that resolves when the lock ends.
 */
interface Holders {
  writer: Promise<unknown> | undefined;
  readers: Set<Promise<unknown>>;
}

/**
 * The most key ranges that can be locked at a time. There is a limit because every written key is checked
 * against each locked range. Further ranges stay unlocked, which risks only another conflict and retry.
 */
const MAX_RANGES = 64;

/**
 * Returns the string under which a range's locks are kept, in the same map as the locks on single keys. The
 * separator is a character above the byte range, so the string cannot equal a real key.
 */
const rangeName = ({ start, end }: StoredRange): string => `${nameOf(start)}\u0100${nameOf(end)}`;
const contains = ({ start, end }: StoredRange, keys: readonly Uint8Array[]): boolean =>
  keys.some((key) => rangeContains(start, end, key));

export class KeyLocks {
  readonly #holders = new ChurnMap<string, Holders>();
  readonly #ranges = new Map<string, StoredRange>();

  get isEmpty(): boolean {
    return this.#holders.size === 0;
  }

  /** Whether a commit of these keys would make the holder of a lock conflict. */
  conflictsWith(writes: readonly Uint8Array[]): boolean {
    return this.#conflicting(writes).size > 0;
  }

  /** Whether another transaction has a write lock on a key or range that an attempt has read. */
  overwrites({ reads, ranges }: Footprint): boolean {
    return [...reads, ...ranges.map(rangeName)].some((name) => this.#holders.get(name)?.writer !== undefined);
  }

  take({ reads, ranges, writes }: Footprint): KeyLock {
    const earlier = this.#conflicting(writes);
    const isWritten = new Map(reads.map((name) => [name, false]));
    for (const key of writes) isWritten.set(nameOf(key), true);
    for (const range of ranges) {
      const name = rangeName(range);
      if (this.#ranges.size < MAX_RANGES) this.#ranges.set(name, range);
      if (this.#ranges.has(name)) isWritten.set(name, contains(range, writes));
    }
    for (const name of isWritten.keys()) earlier.add(this.#holders.get(name)?.writer);
    earlier.delete(undefined);
    const ready = earlier.size === 0 ? undefined : Promise.all(earlier);
    let end = (): void => undefined;
    // A holder may end its lock while still waiting for it. The lock then stays in the queue until the locks
    // ahead of it have ended too. Otherwise the next lock in the queue would be granted while those are still
    // held.
    const ended = Promise.all([ready, new Promise<void>((resolve) => (end = resolve))]).then(() => {
      for (const name of isWritten.keys()) this.#release(name, ended);
    });
    for (const [name, writesIt] of isWritten) {
      const holders = (writesIt ? undefined : this.#holders.get(name)) ?? {
        writer: undefined,
        readers: new Set(),
      };
      if (writesIt) holders.writer = ended;
      else holders.readers.add(ended);
      this.#holders.set(name, holders);
    }
    return { ready, end };
  }

  #conflicting(writes: readonly Uint8Array[]): Set<Promise<unknown> | undefined> {
    const names = writes.map(nameOf);
    for (const [name, range] of this.#ranges) if (contains(range, writes)) names.push(name);
    const holders = names.flatMap((name) => this.#holders.get(name) ?? []);
    return new Set(holders.flatMap(({ writer, readers }) => [writer, ...readers]));
  }

  #release(name: string, lock: Promise<unknown>): void {
    const holders = this.#holders.get(name);
    if (holders === undefined) return;
    if (holders.writer === lock) holders.writer = undefined;
    holders.readers.delete(lock);
    if (holders.writer !== undefined || holders.readers.size > 0) return;
    this.#holders.delete(name);
    this.#ranges.delete(name);
  }
}

/** Returns the keys in `written` that a transaction's attempt has read, singly or as part of a range. */
export function readAmong(written: readonly Uint8Array[], { reads, ranges }: Footprint): Uint8Array[] {
  const names = new Set(reads);
  return written.filter((key) => names.has(nameOf(key)) || ranges.some((range) => contains(range, [key])));
}
