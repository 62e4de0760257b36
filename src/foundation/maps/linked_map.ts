/**
 * A map in insertion order, for queues and caches that take their oldest entry or move one to the end.
 *
 * A built-in Map finds its first entry by walking over all that were deleted before it, and moves an entry
 * only by deleting it (see churn_map.ts). Here a linked list holds the order, so both take constant time.
 *
 * Invariant: after the same calls of `set` and `delete`, the order is that of a built-in Map.
 */
import { ChurnMap } from './churn_map.ts';

interface Link<Key, Value> {
  readonly key: Key;
  value: Value;
  older: Link<Key, Value> | undefined;
  newer: Link<Key, Value> | undefined;
}

export class LinkedMap<Key, Value> {
  readonly #links = new ChurnMap<Key, Link<Key, Value>>();
  readonly #maxEntries: number;
  #oldest: Link<Key, Value> | undefined;
  #newest: Link<Key, Value> | undefined;

  /** @param maxEntries Beyond this size, a new key evicts the oldest. */
  constructor(maxEntries = Number.POSITIVE_INFINITY) {
    this.#maxEntries = maxEntries;
  }

  get size(): number {
    return this.#links.size;
  }

  get oldest(): { readonly key: Key; readonly value: Value } | undefined {
    return this.#oldest;
  }

  get(key: Key): Value | undefined {
    return this.#links.get(key)?.value;
  }

  has(key: Key): boolean {
    return this.#links.has(key);
  }

  /** Like `get`, and makes the entry the newest. */
  touch(key: Key): Value | undefined {
    const link = this.#links.get(key);
    if (link === undefined) return undefined;
    this.#unlink(link);
    this.#append(link);
    return link.value;
  }

  /** A key that is present keeps its place. */
  set(key: Key, value: Value): void {
    const known = this.#links.get(key);
    if (known !== undefined) {
      known.value = value;
      return;
    }
    const link: Link<Key, Value> = { key, value, older: undefined, newer: undefined };
    this.#links.set(key, link);
    this.#append(link);
    if (this.size > this.#maxEntries) this.delete(this.#oldest!.key);
  }

  setNewest(key: Key, value: Value): void {
    this.touch(key);
    this.set(key, value);
  }

  delete(key: Key): boolean {
    const link = this.#links.get(key);
    if (link === undefined) return false;
    this.#unlink(link);
    return this.#links.delete(key);
  }

  clear(): void {
    this.#links.clear();
    this.#oldest = this.#newest = undefined;
  }

  /** Returns a copy, oldest first. */
  keys(): Key[] {
    const keys: Key[] = [];
    for (let link = this.#oldest; link !== undefined; link = link.newer) keys.push(link.key);
    return keys;
  }

  /** Returns a copy, oldest first. */
  values(): Value[] {
    const values: Value[] = [];
    for (let link = this.#oldest; link !== undefined; link = link.newer) values.push(link.value);
    return values;
  }

  #append(link: Link<Key, Value>): void {
    link.older = this.#newest;
    if (this.#newest === undefined) this.#oldest = link;
    else this.#newest.newer = link;
    this.#newest = link;
  }

  #unlink(link: Link<Key, Value>): void {
    const { older, newer } = link;
    if (older === undefined) this.#oldest = newer;
    else older.newer = newer;
    if (newer === undefined) this.#newest = older;
    else newer.older = older;
    // A dead link in V8's old generation would keep its young neighbours alive.
    link.older = link.newer = undefined;
  }
}
