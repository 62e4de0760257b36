/**
 * A map that stays fast when it is large and the same key is deleted and set again and again.
 *
 * V8 leaves a deleted entry in its hash chain until the whole table is rebuilt. Each return of a key thus
 * lengthens that key's chain, up to about the size of the map. This class only marks a key as vacant, and
 * deletes the vacant keys together, so one key leaves a few dead entries between two rebuilds.
 *
 * Invariants:
 * - A deleted value is released at once. Deleted keys number at most an eighth of the entries.
 * - The order is deterministic, but a key that returns may get its old place. `LinkedMap` keeps the order.
 */
const VACANT = Symbol();
const ENTRIES_PER_VACANCY = 8;
/** V8 rebuilds a smaller table so often that its chains stay short. */
const MIN_LARGE_SIZE = 64;

export class ChurnMap<Key, Value> {
  readonly #entries = new Map<Key, Value | typeof VACANT>();
  /** The keys deleted since the last sweep. Some may have returned. */
  #deleted: Key[] = [];
  #vacancies = 0;

  get size(): number {
    return this.#entries.size - this.#vacancies;
  }

  get(key: Key): Value | undefined {
    const value = this.#entries.get(key);
    return value === VACANT ? undefined : value;
  }

  has(key: Key): boolean {
    return this.#entries.has(key) && !this.#isVacant(key);
  }

  set(key: Key, value: Value): void {
    if (this.#isVacant(key)) this.#vacancies--;
    this.#entries.set(key, value);
  }

  delete(key: Key): boolean {
    if (this.#deleted.length === 0 && this.size < MIN_LARGE_SIZE) return this.#entries.delete(key);
    if (!this.has(key)) return false;
    this.#entries.set(key, VACANT);
    this.#vacancies++;
    if (this.#deleted.push(key) * ENTRIES_PER_VACANCY > this.size) this.#sweep();
    return true;
  }

  clear(): void {
    this.#entries.clear();
    this.#sweep();
  }

  /** `visit` may delete entries. */
  forEach(visit: (value: Value, key: Key) => void): void {
    for (const [key, value] of this.#entries) if (value !== VACANT) visit(value, key);
  }

  #isVacant(key: Key): boolean {
    return this.#vacancies > 0 && this.#entries.get(key) === VACANT;
  }

  #sweep(): void {
    for (const key of this.#deleted) if (this.#isVacant(key)) this.#entries.delete(key);
    this.#deleted = [];
    this.#vacancies = 0;
  }
}
