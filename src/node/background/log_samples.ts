/**
 * Finds the index up to which the log can be truncated so that its last `logRetainBytes` remain for followers
 * that return. The applier counts only the total bytes that it has applied, so housekeeping.ts records
 * samples of that total with the applied index.
 *
 * For example, with the samples (index 10, 1 MiB) and (index 50, 5 MiB), 7 MiB applied and 4 MiB to retain,
 * `retainedFrom` returns 10.
 *
 * Invariants:
 * - Samples are spaced by bytes, not by time. A quiet node takes none, and no node holds many more than
 *   `STEPS`, provided that `retainedFrom` or `dropOld` follows each `add`.
 * - Skipping a sample only retains more log: at most `logRetainBytes / STEPS` more.
 */

const STEPS = 1024;

export class LogSamples {
  readonly #retainBytes: number;
  /** Oldest first. */
  readonly #samples: { readonly index: number; readonly bytes: number }[] = [];

  constructor(retainBytes: number) {
    this.#retainBytes = retainBytes;
  }

  get count(): number {
    return this.#samples.length;
  }

  /**
   * Records that the entries up to the log index `index` brought the total of applied bytes to `bytes`. Skips
   * this sample if too few bytes were applied since the previous one, which bounds the number of samples.
   */
  add(index: number, bytes: number): void {
    const last = this.#samples.at(-1);
    if (last !== undefined && (index === last.index || bytes - last.bytes < this.#retainBytes / STEPS))
      return;
    this.#samples.push({ index, bytes });
  }

  /**
   * Returns the index up to which the log can be truncated so that at least `logRetainBytes` of applied
   * entries remain. Returns 0 if no sampled index is that old.
   */
  retainedFrom(appliedBytes: number): number {
    const limit = appliedBytes - this.#retainBytes;
    const samples = this.#samples;
    let count = 0;
    while (count < samples.length && samples[count]!.bytes <= limit) count++;
    if (count === 0) return 0;
    samples.splice(0, count - 1);
    return samples[0]!.index;
  }

  /**
   * Drops all samples but the newest. A node that keeps no extra log for returning followers calls this, so
   * that its samples do not pile up.
   */
  dropOld(): void {
    this.#samples.splice(0, this.#samples.length - 1);
  }
}
