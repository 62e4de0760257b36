/**
 * Makes every read of the engine complete, or fails it.
 *
 * A long read takes several turns of the event loop, and sees the tables of each moment. Meanwhile a merge
 * may drop the version that the read needs, or a snapshot may replace all tables. The read would then miss a
 * key without noticing. So the guard checks each read when it starts, and again before it returns.
 *
 * Invariants:
 * - A read fails with COMPACTED if a version that is visible at its revision may have been dropped.
 * - A read that overlaps a replacement of the contents runs again on the new contents.
 * - Reads wait while the contents are being replaced or have been discarded.
 */
import { compactedError, KvError } from '../../foundation/errors.ts';
import type { MaybePromise } from '../../foundation/record.ts';

/** Why reads must wait. */
type Obstacle = 'discarded' | 'switching';

export class ReadGuard {
  /** All versions that are visible at this revision or a later one exist. */
  #oldestRevision = 0;
  /** Changes whenever the contents begin to be replaced. */
  #contents = 0;
  readonly #obstacles = new Set<Obstacle>();
  /** Set while there is an obstacle. */
  #waiting: (() => void)[] | undefined;
  #isClosed = false;

  /** Whether a read may start now. If it ends within the turn, it needs no further check. */
  admits(revision: number): boolean {
    return this.#waiting === undefined && revision >= this.#oldestRevision;
  }

  /** @throws KvError COMPACTED, CLOSED, or what `read` throws */
  read<T>(revision: number, read: () => MaybePromise<T>): MaybePromise<T> {
    const waiting = this.#waiting;
    if (waiting !== undefined) {
      if (this.#isClosed) throw new KvError('CLOSED', 'the storage engine is closed');
      return new Promise<void>((resolve) => waiting.push(resolve)).then(() => this.read(revision, read));
    }
    this.#checkRevision(revision);
    const result = read();
    return result instanceof Promise ? this.confirm(result, revision, read) : result;
  }

  /** Checks the result of an admitted read. REQUIRES: the read has started in this turn. */
  confirm<T>(pending: Promise<T>, revision: number, reread: () => MaybePromise<T>): Promise<T> {
    const contents = this.#contents;
    return pending.then(
      (result) => {
        if (contents !== this.#contents) return this.read(revision, reread);
        this.#checkRevision(revision);
        return result;
      },
      (error: unknown) => {
        if (contents === this.#contents) throw error;
        return this.read(revision, reread);
      },
    );
  }

  #checkRevision(revision: number): void {
    if (revision < this.#oldestRevision)
      throw compactedError(`revision ${revision} has been compacted`, this.#oldestRevision);
  }

  /** Call before the tree may drop the versions that were superseded up to `revision`. */
  compact(revision: number): void {
    this.#oldestRevision = Math.max(this.#oldestRevision, revision);
  }

  /** Call when the tree has new contents, which lack the history below `oldestRevision`. */
  replaced(oldestRevision: number): void {
    this.#oldestRevision = oldestRevision;
  }

  isBlockedBy(obstacle: Obstacle): boolean {
    return this.#obstacles.has(obstacle);
  }

  /** Makes new reads wait, and running ones start again. */
  block(obstacle: Obstacle): void {
    this.#obstacles.add(obstacle);
    this.#contents++;
    this.#waiting ??= [];
  }

  unblock(obstacle: Obstacle): void {
    this.#obstacles.delete(obstacle);
    if (this.#obstacles.size > 0) return;
    this.#wakeAll();
    this.#waiting = undefined;
  }

  /** Fails the reads that wait. */
  close(): void {
    this.#isClosed = true;
    this.#wakeAll();
  }

  #wakeAll(): void {
    for (const wake of this.#waiting?.splice(0) ?? []) wake();
  }
}
