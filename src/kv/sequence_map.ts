/**
 * A map from sequence numbers that mostly arrive consecutively, and leave in ascending order. A run of
 * consecutive ones lies in an array, which costs a fraction of a Map's hashing. The others go to a Map.
 *
 * Invariant: memory grows with the number of values, whatever the gaps between their sequences.
 */
const MIN_COMPACTED_VALUES = 64;

export class SequenceMap<Value> {
  /** The run's values begin at `#head`, which holds the sequence `#first`. */
  #run: (Value | undefined)[] = [];
  #head = 0;
  #first = 0;
  readonly #others = new Map<number, Value>();

  get size(): number {
    return this.#run.length - this.#head + this.#others.size;
  }

  get(sequence: number): Value | undefined {
    const at = this.#head + (sequence - this.#first);
    if (at >= this.#head && at < this.#run.length) return this.#run[at];
    return this.#others.size === 0 ? undefined : this.#others.get(sequence);
  }

  /** REQUIRES: the sequence has no value. */
  set(sequence: number, value: Value): void {
    const length = this.#run.length - this.#head;
    if (length === 0) this.#first = sequence;
    if (sequence - this.#first === length) this.#run.push(value);
    else this.#others.set(sequence, value);
  }

  /** Removes a value and returns it. REQUIRES: all lower sequences are taken. */
  take(sequence: number): Value | undefined {
    if (sequence !== this.#first || this.#head === this.#run.length) {
      const other = this.#others.get(sequence);
      this.#others.delete(sequence);
      return other;
    }
    const value = this.#run[this.#head];
    this.#run[this.#head++] = undefined;
    this.#first++;
    if (this.#head >= MIN_COMPACTED_VALUES && 2 * this.#head >= this.#run.length) {
      this.#run = this.#run.slice(this.#head);
      this.#head = 0;
    }
    return value;
  }

  /** In ascending order. */
  entries(): [sequence: number, value: Value][] {
    const run = this.#run.slice(this.#head).map((value, at): [number, Value] => [this.#first + at, value!]);
    return [...run, ...this.#others].sort(([a], [b]) => a - b);
  }
}
