/**
 * Returns the memory that a burst of writes has left behind: pooled memtables, retained ones that no read
 * hits, and the thread that flushes.
 *
 * Invariant: nothing is released until `IDLE_MS` after the last freeze, so a busy store keeps its mapped
 * pages and its compiled code.
 */
import type { MemtablePool } from '../memtable/memtable_pool.ts';
import type { Tree } from '../tree.ts';
import type { Layers } from './engine_layers.ts';

export const IDLE_MS = 30_000;

export class IdleMemory {
  readonly #layers: Layers;
  readonly #pool: MemtablePool;
  readonly #tree: Tree;
  readonly #freezes = new Activity();
  readonly #retainedHits = new Activity();

  constructor(layers: Layers, pool: MemtablePool, tree: Tree) {
    this.#layers = layers;
    this.#pool = pool;
    this.#tree = tree;
  }

  /** Call about once a second. A dropped memtable reaches the pool later, and leaves with the next call. */
  release(nowMs: number): void {
    const layers = this.#layers;
    const isUnread = this.#retainedHits.isIdle(layers.retainedHits, nowMs);
    if (!this.#freezes.isIdle(layers.freezes, nowMs)) return;
    if (isUnread) layers.dropRetained();
    this.#pool.clear();
    this.#tree.releaseIdleMemory?.();
  }
}

/** Watches a counter. */
class Activity {
  #count: number | undefined;
  #changedAtMs = 0;

  /** Returns true if the counter has had this value for `IDLE_MS`. */
  isIdle(count: number, nowMs: number): boolean {
    if (count !== this.#count) this.#changedAtMs = nowMs;
    this.#count = count;
    return nowMs - this.#changedAtMs >= IDLE_MS;
  }
}
