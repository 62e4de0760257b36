/**
 * Finds the watchers of a key, using a hash table for exact keys and an interval tree for ranges.
 *
 * The tree is a treap in which each node also stores the greatest end in its subtree (Cormen et al.,
 * "Introduction to Algorithms", interval trees). Priorities are hashes of the ID instead of random numbers,
 * so the tree shape is deterministic. Finding k of n ranges takes at most O(k log n).
 *
 * Invariants:
 * - Nodes are in heap order by priority and in search order by (start, id).
 * - `greatestEnd` is up to date in every node.
 */
import { ChurnMap } from '../../foundation/maps/churn_map.ts';
import { compareKeys } from '../../foundation/record.ts';
import { equalKeys, hashKey } from '../model/keyspace.ts';

export interface WatchedRange {
  /** A unique safe integer. */
  readonly id: number;
  readonly start: Uint8Array;
  /** Exclusive end of the range. Undefined matches only the key `start`. */
  readonly end: Uint8Array | undefined;
}

interface TreapNode<T> {
  readonly watched: T;
  readonly start: Uint8Array;
  readonly end: Uint8Array;
  readonly priority: number;
  left: TreapNode<T> | undefined;
  right: TreapNode<T> | undefined;
  greatestEnd: Uint8Array;
}

export class WatcherIndex<T extends WatchedRange> {
  /** Most keys have one watcher, which is lighter without a set. */
  private readonly exact = new ChurnMap<number, T | Set<T>>();
  private root: TreapNode<T> | undefined;
  private count = 0;

  get size(): number {
    return this.count;
  }

  /** REQUIRES: the watcher is not in the index. */
  add(watched: T): void {
    this.count++;
    if (watched.end === undefined) {
      const hash = hashKey(watched.start);
      const bucket = this.exact.get(hash);
      if (bucket === undefined) this.exact.set(hash, watched);
      else if (bucket instanceof Set) bucket.add(watched);
      else this.exact.set(hash, new Set([bucket, watched]));
      return;
    }
    this.root = insert(this.root, newNode(watched, watched.end));
  }

  /** REQUIRES: the watcher is in the index. */
  remove(watched: T): void {
    this.count--;
    if (watched.end !== undefined) {
      this.root = remove(this.root, watched);
      return;
    }
    const hash = hashKey(watched.start);
    const bucket = this.exact.get(hash);
    if (bucket instanceof Set && bucket.size > 1) bucket.delete(watched);
    else this.exact.delete(hash);
  }

  /**
   * Calls `visit` once for each watcher of the key, in no particular order. `visit` must not add or remove
   * watchers.
   */
  match(key: Uint8Array, visit: (watched: T) => void): void {
    if (this.exact.size > 0) {
      const bucket = this.exact.get(hashKey(key));
      if (bucket instanceof Set) {
        for (const watched of bucket) if (equalKeys(watched.start, key)) visit(watched);
      } else if (bucket !== undefined && equalKeys(bucket.start, key)) visit(bucket);
    }
    if (this.root !== undefined) visitContaining(this.root, key, visit);
  }

  /** Whether any watcher covers the key. */
  has(key: Uint8Array): boolean {
    const bucket = this.exact.size > 0 ? this.exact.get(hashKey(key)) : undefined;
    if (bucket instanceof Set) {
      for (const watched of bucket) if (equalKeys(watched.start, key)) return true;
    } else if (bucket !== undefined && equalKeys(bucket.start, key)) return true;
    return this.root !== undefined && anyContains(this.root, key);
  }
}

/** REQUIRES: the key is below the node's greatest end. */
const endsAfter = <T>({ end, greatestEnd }: TreapNode<T>, key: Uint8Array): boolean =>
  end === greatestEnd || compareKeys(key, end) < 0;

function anyContains<T>(node: TreapNode<T>, key: Uint8Array): boolean {
  if (compareKeys(key, node.greatestEnd) >= 0) return false;
  if (node.left !== undefined && anyContains(node.left, key)) return true;
  if (compareKeys(node.start, key) > 0) return false;
  return endsAfter(node, key) || (node.right !== undefined && anyContains(node.right, key));
}

function visitContaining<T>(node: TreapNode<T>, key: Uint8Array, visit: (watched: T) => void): void {
  if (compareKeys(key, node.greatestEnd) >= 0) return;
  if (node.left !== undefined) visitContaining(node.left, key, visit);
  if (compareKeys(node.start, key) > 0) return;
  if (endsAfter(node, key)) visit(node.watched);
  if (node.right !== undefined) visitContaining(node.right, key, visit);
}

function newNode<T extends WatchedRange>(watched: T, end: Uint8Array): TreapNode<T> {
  const start = watched.start;
  const priority = mix(watched.id);
  return { watched, start, end, priority, left: undefined, right: undefined, greatestEnd: end };
}

/** The finalizer of MurmurHash3: neighbouring ids get unrelated priorities. */
function mix(id: number): number {
  let bits = (id ^ (id / 0x1_0000_0000)) | 0;
  bits = Math.imul(bits ^ (bits >>> 16), 0x85ebca6b);
  bits = Math.imul(bits ^ (bits >>> 13), 0xc2b2ae35);
  return (bits ^ (bits >>> 16)) >>> 0;
}

function sortsBefore(start: Uint8Array, id: number, node: TreapNode<WatchedRange>): boolean {
  const order = compareKeys(start, node.start);
  return order !== 0 ? order < 0 : id < node.watched.id;
}

function insert<T extends WatchedRange>(root: TreapNode<T> | undefined, node: TreapNode<T>): TreapNode<T> {
  if (root === undefined) return node;
  if (node.priority > root.priority) {
    [node.left, node.right] = split(root, node.start, node.watched.id);
    return updateGreatestEnd(node);
  }
  if (sortsBefore(node.start, node.watched.id, root)) root.left = insert(root.left, node);
  else root.right = insert(root.right, node);
  return updateGreatestEnd(root);
}

/** Splits a treap into the nodes before (start, id) and the rest. */
function split<T extends WatchedRange>(
  root: TreapNode<T> | undefined,
  start: Uint8Array,
  id: number,
): [TreapNode<T> | undefined, TreapNode<T> | undefined] {
  if (root === undefined) return [undefined, undefined];
  if (sortsBefore(start, id, root)) {
    const [left, right] = split(root.left, start, id);
    root.left = right;
    return [left, updateGreatestEnd(root)];
  }
  const [left, right] = split(root.right, start, id);
  root.right = left;
  return [updateGreatestEnd(root), right];
}

function remove<T extends WatchedRange>(
  root: TreapNode<T> | undefined,
  watched: WatchedRange,
): TreapNode<T> | undefined {
  if (root === undefined) return undefined;
  if (root.watched.id === watched.id) return join(root.left, root.right);
  if (sortsBefore(watched.start, watched.id, root)) root.left = remove(root.left, watched);
  else root.right = remove(root.right, watched);
  return updateGreatestEnd(root);
}

/** REQUIRES: every node of `left` sorts before every node of `right`. */
function join<T>(left: TreapNode<T> | undefined, right: TreapNode<T> | undefined): TreapNode<T> | undefined {
  if (left === undefined) return right;
  if (right === undefined) return left;
  if (left.priority > right.priority) {
    left.right = join(left.right, right);
    return updateGreatestEnd(left);
  }
  right.left = join(left, right.left);
  return updateGreatestEnd(right);
}

function updateGreatestEnd<T>(node: TreapNode<T>): TreapNode<T> {
  let greatest = node.end;
  if (node.left !== undefined && compareKeys(node.left.greatestEnd, greatest) > 0) {
    greatest = node.left.greatestEnd;
  }
  if (node.right !== undefined && compareKeys(node.right.greatestEnd, greatest) > 0) {
    greatest = node.right.greatestEnd;
  }
  node.greatestEnd = greatest;
  return node;
}
