/**
 * Maps wall-clock time to revisions, for point-in-time reads and time-based retention.
 *
 * A row (ms, revision) records that the store was at `revision` at time `ms`. Each second of store time with
 * a write has one row, holding that second's last revision. Beyond `MAX_TIME_ROWS` rows, the index is
 * downsampled in proportion to age: resolution is a few seconds at one hour back.
 *
 * Invariants:
 * - Revisions strictly increase, and times never decrease.
 * - The last row holds the latest revision.
 * - `at` never returns a revision newer than the requested time, and lags it by less than one row interval.
 * - The state depends only on the commands.
 */
import { FIRST_REVISION } from './key_writer.ts';

const ROW_INTERVAL_MS = 1_000;
/** Affects the replicated state, so it must be equal on all nodes. */
export const MAX_TIME_ROWS = 32_768;
/**
 * After downsampling, the gap between rows is at least their age divided by this. In simulated months of
 * writes, a read lagged by at most about 0.3 % of its age.
 */
const AGE_TO_GAP_RATIO = 2_048;

/** The rows as two parallel arrays. */
export interface TimeRows {
  readonly ms: readonly number[];
  readonly revisions: readonly number[];
}

/** Returns how many of the ascending numbers are at most `limit`. */
function countUpTo(numbers: readonly number[], limit: number): number {
  let low = 0;
  let high = numbers.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if ((numbers[middle] as number) <= limit) low = middle + 1;
    else high = middle;
  }
  return low;
}

export class TimeIndex {
  private ms: number[] = [0];
  private revisions: number[] = [FIRST_REVISION];
  private lastSecond = 0;

  /**
   * Records that the store reached `revision` at time `ms`.
   * REQUIRES: neither argument decreases between calls.
   */
  record(ms: number, revision: number): void {
    const second = Math.floor(ms / ROW_INTERVAL_MS);
    const last = this.ms.length - 1;
    if (second === this.lastSecond && this.revisions[last] !== FIRST_REVISION) {
      this.ms[last] = ms;
      this.revisions[last] = revision;
      return;
    }
    this.lastSecond = second;
    this.ms.push(ms);
    this.revisions.push(revision);
    if (this.ms.length > MAX_TIME_ROWS) this.downsample();
  }

  /**
   * Returns the newest revision recorded at or before `ms`, or undefined if the index does not reach back
   * that far.
   */
  at(ms: number): number | undefined {
    return this.revisions[countUpTo(this.ms, ms) - 1];
  }

  /** Returns the first recorded time at which the store had reached `revision`. */
  timeOf(revision: number): number | undefined {
    return this.ms[countUpTo(this.revisions, revision - 1)] || undefined;
  }

  /** Drops the rows below `revision`, which compaction has made unreadable. */
  prune(revision: number): void {
    const firstRetained = this.revisions.findIndex((one) => one >= revision);
    if (firstRetained <= 0) return;
    this.ms.splice(0, firstRetained);
    this.revisions.splice(0, firstRetained);
  }

  /** Returns a copy of the rows, or undefined if only the initial row exists. */
  capture(): TimeRows | undefined {
    if (this.ms.length === 1 && this.revisions[0] === FIRST_REVISION) return undefined;
    return { ms: [...this.ms], revisions: [...this.revisions] };
  }

  /**
   * Restores captured rows. A state that predates this index has none, so its `timeMs` and `revision` become
   * the only row.
   */
  restore(rows: TimeRows | undefined, timeMs: number, revision: number): void {
    const atFirst = revision === FIRST_REVISION;
    this.ms = rows === undefined ? [atFirst ? 0 : timeMs] : [...rows.ms];
    this.revisions = rows === undefined ? [revision] : [...rows.revisions];
    this.lastSecond = Math.floor((this.ms.at(-1) as number) / ROW_INTERVAL_MS);
  }

  /** Downsamples the rows so that gaps grow with age. A year takes on the order of ten thousand rows. */
  private downsample(): void {
    const newestMs = this.ms.at(-1) as number;
    const ms: number[] = [];
    const revisions: number[] = [];
    let keptMs = Number.POSITIVE_INFINITY;
    for (let at = this.ms.length - 1; at >= 0; at--) {
      const rowMs = this.ms[at] as number;
      if (at > 0 && keptMs - rowMs < (newestMs - rowMs) / AGE_TO_GAP_RATIO) continue;
      keptMs = rowMs;
      ms.push(rowMs);
      revisions.push(this.revisions[at] as number);
    }
    this.ms = ms.reverse();
    this.revisions = revisions.reverse();
  }
}
