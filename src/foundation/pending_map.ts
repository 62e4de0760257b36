/**
 * A Map for requests in flight: entries come and go all the time.
 *
 * Once V8 has promoted a Map's table, it allocates every later table in the old generation too. That garbage
 * keeps finished requests alive and causes full collections. This class moves to a new Map now and then.
 */
const MIN_SETS_PER_MAP = 4096;

export class PendingMap<Key, Value> {
  #map = new Map<Key, Value>();
  #sets = 0;

  get size(): number {
    return this.#map.size;
  }

  get(key: Key): Value | undefined {
    return this.#map.get(key);
  }

  has(key: Key): boolean {
    return this.#map.has(key);
  }

  set(key: Key, value: Value): void {
    // Copy only after at least as many sets as there are entries, which keeps the total copying cost linear.
    if (++this.#sets > MIN_SETS_PER_MAP + this.#map.size) {
      this.#map = new Map(this.#map);
      this.#sets = 0;
    }
    this.#map.set(key, value);
  }

  delete(key: Key): boolean {
    return this.#map.delete(key);
  }

  clear(): void {
    this.#map = new Map();
  }

  /**
   * Iterates in insertion order. Skips entries deleted during iteration, and may skip entries added during
   * it.
   */
  *[Symbol.iterator](): Generator<[Key, Value]> {
    for (const entry of this.#map) if (this.#map.has(entry[0])) yield entry;
  }

  *values(): Generator<Value> {
    for (const [, value] of this) yield value;
  }
}
