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
