/**
 * Allocates ranges of numbered units in constant time, without rounding their size. Its metadata is separate,
 * so it never touches the managed memory.
 *
 * Free extents are kept in one list per size class (segregated fit). Each small size is a class of its own.
 * Larger sizes share a class with all that have the same highest bit.
 *
 * Invariants:
 * - Every unit belongs to exactly one allocation or free extent.
 * - No two free extents are adjacent.
 * - The caller tracks the size of each allocation.
 */

const EXACT_CLASSES = 32;
const CLASSES = classOf(2 ** 31) + 1;
/** Bounds the search in a class whose extents may be too small. */
const MAX_PROBES = 16;

// The words of an extent's node. A node is named by its first word, and 0 names none.
const FIRST = 0;
const COUNT = 1;
const PREVIOUS = 2;
const NEXT = 3;
const NODE_WORDS = 4;

export class ExtentAllocator {
  /** Total number of units, allocated or free. */
  units = 0;
  freeUnits = 0;
  readonly #heads = new Int32Array(CLASSES);
  #nodes: Int32Array = new Int32Array(64 * NODE_WORDS);
  #nodesEnd = NODE_WORDS;
  /** The list of nodes that describe no extent. */
  #spare = 0;
  /**
   * Free extents by their first unit and by the unit after their last. The two never collide. A Map would
   * slow down with its size, because each allocation deletes and sets the same key.
   */
  #byEdge: Int32Array = new Int32Array(1);

  /** Appends `count` free units. */
  extend(count: number): void {
    this.#byEdge = grown(this.#byEdge, this.units + count + 1);
    this.free(this.units, count);
    this.units += count;
  }

  /** Allocates `count` (at least 1) contiguous units. Returns the first unit, or -1 if it finds no space. */
  allocate(count: number): number {
    const node = this.#find(count);
    if (node === 0) return -1;
    const first = this.#nodes[node + FIRST]!;
    const rest = this.#remove(node) - count;
    if (rest > 0) this.#insert(first + count, rest);
    this.freeUnits -= count;
    return first;
  }

  /**
   * Frees `count` (at least 1) units starting at `first`. They may be any part of an allocation.
   * REQUIRES: the units are allocated.
   */
  free(first: number, count: number): void {
    const before = this.#remove(this.#byEdge[first]!);
    const after = this.#remove(this.#byEdge[first + count]!);
    this.#insert(first - before, before + count + after);
    this.freeUnits += count;
  }

  #find(count: number): number {
    const nodes = this.#nodes;
    for (let sizeClass = classOf(count); sizeClass < CLASSES; sizeClass++) {
      let node = this.#heads[sizeClass]!;
      for (let probes = 0; node !== 0 && probes < MAX_PROBES; probes++, node = nodes[node + NEXT]!)
        if (nodes[node + COUNT]! >= count) return node;
    }
    return 0;
  }

  #insert(first: number, count: number): void {
    const node = this.#newNode();
    const nodes = this.#nodes;
    const next = this.#heads[classOf(count)]!;
    nodes[node + FIRST] = first;
    nodes[node + COUNT] = count;
    nodes[node + PREVIOUS] = 0;
    nodes[node + NEXT] = next;
    if (next !== 0) nodes[next + PREVIOUS] = node;
    this.#heads[classOf(count)] = node;
    this.#byEdge[first] = node;
    this.#byEdge[first + count] = node;
  }

  /** Returns the extent's size, or 0 for no node. */
  #remove(node: number): number {
    if (node === 0) return 0;
    const nodes = this.#nodes;
    const first = nodes[node + FIRST]!;
    const count = nodes[node + COUNT]!;
    const previous = nodes[node + PREVIOUS]!;
    const next = nodes[node + NEXT]!;
    if (next !== 0) nodes[next + PREVIOUS] = previous;
    if (previous === 0) this.#heads[classOf(count)] = next;
    else nodes[previous + NEXT] = next;
    this.#byEdge[first] = 0;
    this.#byEdge[first + count] = 0;
    nodes[node + NEXT] = this.#spare;
    this.#spare = node;
    return count;
  }

  #newNode(): number {
    const spare = this.#spare;
    if (spare !== 0) {
      this.#spare = this.#nodes[spare + NEXT]!;
      return spare;
    }
    const node = this.#nodesEnd;
    if (node === this.#nodes.length) this.#nodes = grown(this.#nodes, 2 * node);
    this.#nodesEnd += NODE_WORDS;
    return node;
  }
}

function grown(words: Int32Array, length: number): Int32Array {
  const larger = new Int32Array(length);
  larger.set(words);
  return larger;
}

function classOf(count: number): number {
  return count < EXACT_CLASSES ? count : EXACT_CLASSES + Math.clz32(EXACT_CLASSES) - Math.clz32(count);
}
