/**
 * Recycles memtables, which avoids new page faults and address space reservations.
 *
 * Invariants:
 * - `acquire` returns an empty memtable.
 * - At most `maxPooled` memtables are idle.
 * - A memtable that grew far beyond its soft size is dropped, so that one large entry does not pin memory
 *   forever.
 * - Callers hold no views into a memtable after releasing it.
 */
import { KvError } from '../../foundation/errors.ts';
import { reportUnusedMemory } from '../wasm_module.ts';
import { Memtable, type MemtableOptions } from './memtable.ts';

/** A memtable that outgrew its soft size by both this factor and this margin is not pooled. */
const MAX_POOLED_GROWTH = 1.5;
const MAX_POOLED_EXTRA_BYTES = 8 * 1024 * 1024;

export class MemtablePool {
  private readonly options: MemtableOptions;
  private readonly maxPooled: number;
  private readonly free: Memtable[] = [];
  private readonly onDropped: (memtable: Memtable) => void;
  private readonly inUse = new Set<Memtable>();

  /**
   * `options` apply to every memtable. `onDropped` is called for each released memtable that the pool
   * discards.
   */
  constructor(
    options: MemtableOptions,
    maxPooled: number,
    onDropped: (memtable: Memtable) => void = () => {},
  ) {
    this.options = options;
    this.maxPooled = maxPooled;
    this.onDropped = onDropped;
  }

  /** Number of idle memtables. */
  get pooled(): number {
    return this.free.length;
  }

  /** Bytes of memory held by idle memtables. */
  get pooledBytes(): number {
    return this.free.reduce((sum, memtable) => sum + memtable.memoryBytes, 0);
  }

  /**
   * Returns an empty memtable.
   * @throws KvError UNAVAILABLE if memory allocation fails.
   */
  acquire(): Memtable {
    const memtable = this.free.pop() ?? new Memtable(this.options);
    this.inUse.add(memtable);
    return memtable;
  }

  /**
   * Returns a memtable to the pool.
   * REQUIRES: no views or handles into it are still in use.
   * @throws KvError INTERNAL if it is not currently acquired from this pool. Two owners would overwrite each
   * other's data.
   */
  release(memtable: Memtable): void {
    if (!this.inUse.delete(memtable)) {
      throw new KvError('INTERNAL', 'a memtable was released that is not lent by this pool');
    }
    const maxPooledBytes = Math.max(
      memtable.fullBytes * MAX_POOLED_GROWTH,
      memtable.fullBytes + MAX_POOLED_EXTRA_BYTES,
    );
    if (this.free.length >= this.maxPooled || memtable.memoryBytes > maxPooledBytes) {
      this.onDropped(memtable);
      return;
    }
    memtable.reset();
    this.free.push(memtable);
  }

  /** Discards the idle memtables. */
  clear(): void {
    if (this.free.length === 0) return;
    const bytes = this.pooledBytes;
    for (const memtable of this.free.splice(0)) this.onDropped(memtable);
    reportUnusedMemory(bytes);
  }
}
