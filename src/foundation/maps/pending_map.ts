/**
 * A map for short-lived entries, such as requests in flight, that keeps them out of V8's old generation.
 *
 * A built-in Map rehashes into a new table after enough deletions, and the old table keeps its references.
 * Once one table is promoted, all later ones are allocated in the old generation. Their stale references then
 * keep finished requests alive until a full collection. This class avoids that in two ways:
 * - Values live in an array whose slots `delete` clears. The Map holds only their positions.
 * - The Map is replaced periodically, so that it starts in the young generation again.
 *
 * It is meant for keys that do not return, such as the ids of requests. For those that do, see churn_map.ts.
 */
const MIN_SETS_PER_MAP = 4096;

export class PendingMap<Key, Value> {
  #positions = new Map<Key, number>();
  #values: (Value | undefined)[] = [];
  #freePositions: number[] = [];
  #sets = 0;

  get size(): number {
    return this.#positions.size;
  }

  get(key: Key): Value | undefined {
    const position = this.#positions.get(key);
    return position === undefined ? undefined : this.#values[position];
  }

  has(key: Key): boolean {
    return this.#positions.has(key);
  }

  set(key: Key, value: Value): void {
    // Copy only after at least as many sets as there are entries, which keeps the total copying cost linear.
    if (++this.#sets > MIN_SETS_PER_MAP + this.size) this.#renew();
    const position = this.#positions.get(key) ?? this.#freePositions.pop() ?? this.#values.length;
    this.#positions.set(key, position);
    this.#values[position] = value;
  }

  delete(key: Key): boolean {
    const position = this.#positions.get(key);
    if (position === undefined) return false;
    this.#values[position] = undefined;
    this.#freePositions.push(position);
    return this.#positions.delete(key);
  }

  clear(): void {
    this.#positions = new Map();
    this.#values = [];
    this.#freePositions = [];
    this.#sets = 0;
  }

  /**
   * Iterates in insertion order. Skips entries deleted during iteration, and may skip entries added during
   * it.
   */
  *[Symbol.iterator](): Generator<[Key, Value]> {
    for (const key of this.#positions.keys()) if (this.has(key)) yield [key, this.get(key) as Value];
  }

  *values(): Generator<Value> {
    for (const [, value] of this) yield value;
  }

  /** Also shrinks the array after a burst. */
  #renew(): void {
    const positions = this.#positions;
    const values = this.#values;
    this.clear();
    for (const [key, position] of positions)
      this.#positions.set(key, this.#values.push(values[position]) - 1);
    values.length = 0;
  }
}
