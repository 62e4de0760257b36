/**
 * Bounds when the store reached each revision: after its writes were invoked, and before any operation or
 * watcher observed it.
 */
import { hasWrites, type OperationRecord, type WatcherRecord } from './observations.ts';

/** Building sorts once; look-ups take logarithmic time. */
export class RevisionTimeBounds {
  readonly #revisions: number[] = [];
  /** Parallel to `#revisions`: the earliest time at which that revision or a later one was observed. */
  readonly #observedMs: number[] = [];
  /**
   * The sorted revisions of acknowledged writes and, in parallel, the latest invocation time up to each
   * revision.
   */
  readonly #writeRevisions: number[] = [];
  readonly #invokedMs: number[] = [];

  constructor(operations: readonly OperationRecord[], watchers: readonly WatcherRecord[]) {
    const earliest = new Map<number, number>();
    const observe = (revision: number, atMs: number): void => {
      earliest.set(revision, Math.min(earliest.get(revision) ?? Number.POSITIVE_INFINITY, atMs));
    };
    for (const { outcome, revision, settledMs } of operations)
      if (outcome === 'ok') observe(revision, settledMs);
    for (const { batches } of watchers) for (const { revision, atMs } of batches) observe(revision, atMs);
    let before = Number.POSITIVE_INFINITY;
    for (const [revision, atMs] of [...earliest].sort((a, b) => b[0] - a[0])) {
      before = Math.min(before, atMs);
      this.#revisions.push(revision);
      this.#observedMs.push(before);
    }
    this.#revisions.reverse();
    this.#observedMs.reverse();
    const writes = operations.filter((operation) => operation.outcome === 'ok' && hasWrites(operation));
    let lastMs = Number.NEGATIVE_INFINITY;
    for (const { revision, invokedMs } of writes.sort((a, b) => a.revision - b.revision)) {
      lastMs = Math.max(lastMs, invokedMs);
      this.#writeRevisions.push(revision);
      this.#invokedMs.push(lastMs);
    }
  }

  /**
   * Returns a lower bound on when the store reached `revision`: the latest invocation of any write up to it.
   * Returns -Infinity if unknown.
   */
  notBefore(revision: number): number {
    return (
      this.#invokedMs[firstAtOrAbove(this.#writeRevisions, revision + 1) - 1] ?? Number.NEGATIVE_INFINITY
    );
  }

  /** Returns an upper bound on when the store reached `revision`, or Infinity if it was never observed. */
  notAfter(revision: number): number {
    return this.#observedMs[firstAtOrAbove(this.#revisions, revision)] ?? Number.POSITIVE_INFINITY;
  }
}

/** Returns the index of the first number in `sorted` that is at least `target`. */
export function firstAtOrAbove(sorted: readonly number[], target: number): number {
  let low = 0;
  let high = sorted.length;
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (sorted[middle]! < target) low = middle + 1;
    else high = middle;
  }
  return low;
}
