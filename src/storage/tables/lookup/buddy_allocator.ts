/**
 * A buddy allocator (Knowlton 1965) over numbered units. Its metadata is in separate arrays, so it never
 * touches the managed memory.
 *
 * Free blocks have 2^k units and are aligned to their size. Two free buddies coalesce into one block of the
 * next order. An allocation takes the start of a block and frees the remainder, so sizes are not rounded up
 * to a power of two.
 *
 * Invariants:
 * - Every unit belongs to exactly one allocation or free block.
 * - No two free blocks are buddies.
 * - The caller tracks the size of each allocation.
 */

const ORDERS = 21;
const NONE = -1;
const NOT_A_FREE_BLOCK = -1;

export class BuddyAllocator {
  /** Total number of units, allocated or free. */
  units = 0;
  freeUnits = 0;
  // Each free block's order and free-list links, indexed by its first unit.
  #order = new Int8Array(0);
  #next = new Int32Array(0);
  #previous = new Int32Array(0);
  readonly #heads = new Int32Array(ORDERS).fill(NONE);

  /** Returns the minimum number of units to add to get a new aligned block that holds `count` units. */
  unitsForBlock(count: number): number {
    const size = 2 ** orderFor(count);
    return Math.ceil(this.units / size) * size + size - this.units;
  }

  /** Appends `count` units and allocates the first `taken` of them. Returns the first new unit. */
  extend(count: number, taken: number): number {
    const first = this.units;
    const units = first + count;
    if (units > 2 ** (ORDERS - 1))
      throw new RangeError(`${units} units are more than the allocator can manage`);
    if (units > this.#order.length) this.#growArrays(Math.max(units, 2 * this.#order.length));
    this.units = units;
    this.free(first + taken, count - taken);
    return first;
  }

  #growArrays(capacity: number): void {
    const order = new Int8Array(capacity).fill(NOT_A_FREE_BLOCK);
    order.set(this.#order);
    this.#order = order;
    const next = new Int32Array(capacity);
    next.set(this.#next);
    this.#next = next;
    const previous = new Int32Array(capacity);
    previous.set(this.#previous);
    this.#previous = previous;
  }

  /**
   * Allocates `count` (at least 1) contiguous units. Returns the first unit, or -1 if no free block is large
   * enough.
   */
  allocate(count: number): number {
    const minOrder = orderFor(count);
    let order = minOrder;
    while (order < ORDERS && this.#heads[order] === NONE) order++;
    if (order >= ORDERS) return NONE;
    const block = this.#heads[order]!;
    this.#unlink(block, order);
    const size = 2 ** order;
    this.freeUnits -= size;
    if (count < size) this.free(block + count, size - count);
    return block;
  }

  /**
   * Frees `count` units starting at `first`. They may be any part of an allocation.
   * REQUIRES: the units are allocated.
   */
  free(first: number, count: number): void {
    this.freeUnits += count;
    let at = first;
    const end = first + count;
    while (at < end) {
      let order = at === 0 ? ORDERS - 1 : 31 - Math.clz32(at & -at);
      while (2 ** order > end - at) order--;
      this.#freeBlock(at, order);
      at += 2 ** order;
    }
  }

  #freeBlock(first: number, firstOrder: number): void {
    let block = first;
    let order = firstOrder;
    while (order < ORDERS - 1) {
      const size = 2 ** order;
      const buddy = block ^ size;
      if (buddy + size > this.units || this.#order[buddy] !== order) break;
      this.#unlink(buddy, order);
      if (buddy < block) block = buddy;
      order++;
    }
    const head = this.#heads[order]!;
    this.#order[block] = order;
    this.#next[block] = head;
    this.#previous[block] = NONE;
    if (head !== NONE) this.#previous[head] = block;
    this.#heads[order] = block;
  }

  #unlink(block: number, order: number): void {
    const next = this.#next[block]!;
    const previous = this.#previous[block]!;
    if (next !== NONE) this.#previous[next] = previous;
    if (previous === NONE) this.#heads[order] = next;
    else this.#next[previous] = next;
    this.#order[block] = NOT_A_FREE_BLOCK;
  }
}

/** Returns the order of the smallest block that holds `count` units. */
function orderFor(count: number): number {
  return count <= 1 ? 0 : 32 - Math.clz32(count - 1);
}
