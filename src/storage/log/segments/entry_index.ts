/** The in-memory index of the log: the position and the term of each entry. */

/**
 * Maps the index of each written entry to its log position and data length, using 12 bytes per entry.
 *
 * Invariants:
 * - The table covers the indexes [first, next) without gaps.
 * - Positions increase with the index, because a replacing entry is written later and truncates all higher
 *   indexes.
 */
export class EntryPositions {
  #positions = new Float64Array(1024);
  #lengths = new Uint32Array(1024);
  /** Slot of `first`; the slots before it belong to dropped entries. */
  #head = 0;
  #tail = 0;
  #first = 1;

  get first(): number {
    return this.#first;
  }

  /** The index that the next push is for. */
  get next(): number {
    return this.#first + this.#tail - this.#head;
  }

  reset(first: number): void {
    this.#head = 0;
    this.#tail = 0;
    this.#first = first;
  }

  push(position: number, length: number): void {
    if (this.#tail === this.#positions.length) this.#growOrCompact();
    this.#positions[this.#tail] = position;
    this.#lengths[this.#tail] = length;
    this.#tail++;
  }

  #growOrCompact(): void {
    const count = this.#tail - this.#head;
    const capacity = count * 2 > this.#positions.length ? this.#positions.length * 2 : this.#positions.length;
    const positions = new Float64Array(capacity);
    const lengths = new Uint32Array(capacity);
    positions.set(this.#positions.subarray(this.#head, this.#tail));
    lengths.set(this.#lengths.subarray(this.#head, this.#tail));
    this.#positions = positions;
    this.#lengths = lengths;
    this.#head = 0;
    this.#tail = count;
  }

  /** Drops the entries from `index` on. If `index` is below `first`, the table restarts empty at `index`. */
  truncate(index: number): void {
    if (index < this.#first) this.reset(index);
    else if (index < this.next) this.#tail = this.#head + (index - this.#first);
  }

  dropBefore(index: number): void {
    if (index >= this.next) {
      this.reset(index);
    } else if (index > this.#first) {
      this.#head += index - this.#first;
      this.#first = index;
    }
  }

  /** REQUIRES: first <= index < next. */
  position(index: number): number {
    return this.#positions[this.#head + index - this.#first]!;
  }

  length(index: number): number {
    return this.#lengths[this.#head + index - this.#first]!;
  }

  /** Returns the first index whose entry is at or after `position`, or `next` if there is none. */
  firstAtOrAfter(position: number): number {
    let low = this.#head;
    let high = this.#tail;
    while (low < high) {
      const middle = (low + high) >>> 1;
      if (this.#positions[middle]! < position) low = middle + 1;
      else high = middle;
    }
    return this.#first + low - this.#head;
  }
}

/**
 * Run-length encodes the terms of log entries. Terms rarely change, so millions of entries need only a few
 * runs.
 *
 * Invariant: `#firstIndexes` and `#terms` are strictly increasing. Run i covers the indexes from its first up
 * to, but excluding, the first of run i + 1.
 */
export class TermRuns {
  #firstIndexes: number[] = [];
  #terms: number[] = [];

  clear(): void {
    this.#firstIndexes = [];
    this.#terms = [];
  }

  /**
   * Records the term of the entry at `index`.
   * REQUIRES: `index` directly follows the current last entry.
   */
  push(index: number, term: number): void {
    const last = this.#terms.length - 1;
    if (last >= 0 && this.#terms[last] === term) return;
    this.#firstIndexes.push(index);
    this.#terms.push(term);
  }

  /** Drops the entries from `index` on. */
  truncate(index: number): void {
    while (this.#firstIndexes.length > 0 && this.#firstIndexes[this.#firstIndexes.length - 1]! >= index) {
      this.#firstIndexes.pop();
      this.#terms.pop();
    }
  }

  /** Drops the runs that end before `index`. */
  dropBefore(index: number): void {
    let runs = 0;
    while (runs + 1 < this.#firstIndexes.length && this.#firstIndexes[runs + 1]! <= index) runs++;
    if (runs > 0) {
      this.#firstIndexes.splice(0, runs);
      this.#terms.splice(0, runs);
    }
  }

  /** REQUIRES: the entry at `index` was pushed and neither truncated nor dropped. */
  at(index: number): number {
    let low = 0;
    let high = this.#firstIndexes.length - 1;
    // Fast path: almost all lookups hit the newest run.
    if (high >= 0 && this.#firstIndexes[high]! <= index) return this.#terms[high]!;
    while (low < high) {
      const middle = (low + high + 1) >>> 1;
      if (this.#firstIndexes[middle]! <= index) low = middle;
      else high = middle - 1;
    }
    return this.#terms[low] ?? 0;
  }
}
