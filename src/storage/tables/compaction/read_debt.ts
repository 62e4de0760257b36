/**
 * Decides when reads justify a merge that no level asks for
 * (docs/internals/decisions/0009_leveled_compaction.md).
 *
 * A read pays for each sorted run beyond the first. Once reads have paid about what a merge costs, the merge
 * runs, so neither wastes much more than the other. A merge's cost is the size of its inputs.
 *
 * Invariants:
 * - A store that nobody reads merges nothing for reads.
 * - These merges rewrite no more than the reads have paid, plus `VALUE_SHARE` of the flushed values.
 */

/** Probing one filter, and seeking in one run, take about as long as merging this many bytes. */
export const GET_BYTES = 32;
export const SEEK_BYTES = 512;
/** Keys are small beside their separated values, so merging them early adds little to the writes. */
const VALUE_SHARE = 1 / 8;
/** What a load leaves for later reads is enough to rewrite all tables this often. */
const MAX_CREDIT_REWRITES = 2;

export class ReadDebt {
  /** The sorted runs beyond the first. */
  extraRuns = 0;
  readonly #minBytes: number;
  readonly #onDue: () => void;
  #debtBytes = 0;
  #creditBytes = 0;
  #dueBytes: number;

  /** @param minBytes What reads pay for any merge, which stands for its syncs and its new files. */
  constructor(minBytes: number, onDue: () => void) {
    this.#minBytes = this.#dueBytes = minBytes;
    this.#onDue = onDue;
  }

  get mayPay(): boolean {
    return this.#debtBytes >= this.#minBytes;
  }

  read(bytesPerRun: number): void {
    this.#debtBytes += bytesPerRun * this.extraRuns;
    if (this.#debtBytes < this.#dueBytes) return;
    this.#dueBytes = Number.POSITIVE_INFINITY;
    this.#onDue();
  }

  /** @param tableBytes The size of the tree without its value tables. */
  flushed(valueBytes: number, tableBytes: number): void {
    const creditBytes = this.#creditBytes + valueBytes * VALUE_SHARE;
    this.#creditBytes = Math.min(creditBytes, MAX_CREDIT_REWRITES * tableBytes);
  }

  /** Pays for a merge if it can. Otherwise `onDue` is called once it can. */
  pay(costBytes: number): boolean {
    const creditBytes = Math.min(this.#creditBytes, costBytes);
    this.#dueBytes = Math.max(this.#minBytes, costBytes - creditBytes);
    if (this.#debtBytes < this.#dueBytes) return false;
    this.#debtBytes -= this.#dueBytes;
    this.#creditBytes -= creditBytes;
    this.#dueBytes = this.#minBytes;
    return true;
  }

  /** Call if no merge can help the reads. */
  forgive(): void {
    this.#debtBytes = 0;
    this.#dueBytes = this.#minBytes;
  }
}
