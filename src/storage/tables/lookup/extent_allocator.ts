/**
 * Allocates ranges of numbered units, without rounding their size. Its metadata is separate, so it never
 * touches the managed memory.
 *
 * Free extents are kept in one list per size class (segregated fit). Each small size is a class of its own.
 * Larger sizes share a class with all that have the same highest bit.
 *
 * Invariants:
 * - Every unit belongs to exactly one allocation or free extent.
 * - No two free extents are adjacent.
 * - The caller tracks the size of each allocation.
 */
import { PendingMap } from '../../../foundation/pending_map.ts';

const EXACT_CLASSES = 32;
const CLASSES = classOf(2 ** 31) + 1;
/** Bounds the search in a class whose extents may be too small. */
const MAX_PROBES = 16;

interface Extent {
  readonly first: number;
  readonly count: number;
  previous: Extent | undefined;
  next: Extent | undefined;
}

export class ExtentAllocator {
  /** Total number of units, allocated or free. */
  units = 0;
  freeUnits = 0;
  readonly #heads = new Array<Extent | undefined>(CLASSES).fill(undefined);
  /** Free extents by their first unit and by the unit after their last. The two never collide. */
  readonly #byEdge = new PendingMap<number, Extent>();

  /** Appends `count` free units. */
  extend(count: number): void {
    this.free(this.units, count);
    this.units += count;
  }

  /** Allocates `count` (at least 1) contiguous units. Returns the first unit, or -1 if it finds no space. */
  allocate(count: number): number {
    const extent = this.#find(count);
    if (extent === undefined) return -1;
    this.#remove(extent);
    if (extent.count > count) this.#insert(extent.first + count, extent.count - count);
    this.freeUnits -= count;
    return extent.first;
  }

  /**
   * Frees `count` (at least 1) units starting at `first`. They may be any part of an allocation.
   * REQUIRES: the units are allocated.
   */
  free(first: number, count: number): void {
    const before = this.#byEdge.get(first);
    const after = this.#byEdge.get(first + count);
    if (before !== undefined) this.#remove(before);
    if (after !== undefined) this.#remove(after);
    this.#insert(before?.first ?? first, (before?.count ?? 0) + count + (after?.count ?? 0));
    this.freeUnits += count;
  }

  #find(count: number): Extent | undefined {
    for (let sizeClass = classOf(count); sizeClass < CLASSES; sizeClass++) {
      let extent = this.#heads[sizeClass];
      for (let probes = 0; extent !== undefined && probes < MAX_PROBES; probes++, extent = extent.next)
        if (extent.count >= count) return extent;
    }
    return undefined;
  }

  #insert(first: number, count: number): void {
    const next = this.#heads[classOf(count)];
    const extent: Extent = { first, count, previous: undefined, next };
    if (next !== undefined) next.previous = extent;
    this.#heads[classOf(count)] = extent;
    this.#byEdge.set(first, extent);
    this.#byEdge.set(first + count, extent);
  }

  #remove({ first, count, previous, next }: Extent): void {
    if (next !== undefined) next.previous = previous;
    if (previous === undefined) this.#heads[classOf(count)] = next;
    else previous.next = next;
    this.#byEdge.delete(first);
    this.#byEdge.delete(first + count);
  }
}

function classOf(count: number): number {
  return count < EXACT_CLASSES ? count : EXACT_CLASSES + Math.clz32(EXACT_CLASSES) - Math.clz32(count);
}
