/**
 * Exact O(n log n) linearizability check for registers where each observed value has a single writer.
 *
 * Follows Gibbons and Korach, "Testing shared memories" (1997), extended with compare-and-set chains. A block
 * consists of a write, the reads of its value, the compare-and-set that replaced it, the reads of the new
 * value, and so on. A block must be contiguous: an intervening write would overwrite a value that is never
 * written again. A linearization is therefore an order of blocks, each in chain order.
 * - Within a block, no operation may return before an operation of an earlier link is invoked.
 * - Block A must precede block B if first(A) < last(B), where `first` is the earliest return and `last` the
 *   latest invocation. An order exists unless this relation has a cycle. Any cycle implies a two-block cycle:
 *   the block with the largest `last` follows all others in the cycle, yet precedes its successor.
 *
 * An operation of unknown outcome took effect if its value was observed. Otherwise it can be omitted, because
 * nothing observes the register before the next write. That does not hold with `DIFFERS`, so this check does
 * not apply to such histories.
 */
import { CAS, type Compiled, DIFFERS, READ, WRITE } from '../model/compiled.ts';

const NONE = -1;
/** Marks a value with more than one writer. */
const MULTIPLE_WRITERS = -2;

interface Links {
  /** Maps each value to the operation that wrote it, or to `INITIAL` for the initial value. */
  readonly writer: Int32Array;
  /** Maps each value to the compare-and-set that replaced it. */
  readonly replacedBy: Int32Array;
  readonly readsOf: Map<number, number[]>;
  readonly happened: Uint8Array;
}
const INITIAL = -3;

type DistinctVerdict = 'linearizable' | 'not linearizable' | 'does not apply';

export function checkDistinct(compiled: Compiled): DistinctVerdict {
  const { kind } = compiled;
  if (compiled.step !== undefined || kind.includes(DIFFERS)) return 'does not apply';
  const links = linksOf(compiled);
  if (typeof links === 'string') return links;
  const blocks = blocksOf(compiled, links);
  if (blocks === undefined) return 'not linearizable';
  return hasBlockCycle(blocks) ? 'not linearizable' : 'linearizable';
}

function linksOf(compiled: Compiled): Links | DistinctVerdict {
  const { kind, a, b, returnedAt, events, values } = compiled;
  const count = kind.length;
  const writer = new Int32Array(values).fill(NONE);
  writer[0] = INITIAL;
  for (let op = 0; op < count; op++)
    if (kind[op] !== READ) writer[b[op]!] = writer[b[op]!] === NONE ? op : MULTIPLE_WRITERS;
  const happened = new Uint8Array(count);
  const readsOf = new Map<number, number[]>();
  const replacedBy = new Int32Array(values).fill(NONE);
  const queue: number[] = [];
  for (let op = 0; op < count; op++)
    if (returnedAt[op]! < events.length) {
      happened[op] = 1;
      queue.push(op);
    }
  let replacedTwice = false;
  let hasMultipleWriters = false;
  for (let op = queue.pop(); op !== undefined; op = queue.pop()) {
    if (kind[op] === WRITE) continue;
    const value = a[op]!;
    const from = writer[value]!;
    if (from === NONE) return 'not linearizable';
    if (from === MULTIPLE_WRITERS) hasMultipleWriters = true;
    if (from >= 0 && happened[from] === 0) {
      happened[from] = 1;
      queue.push(from);
    }
    if (kind[op] === CAS) {
      // A value that was written once cannot be replaced twice.
      if (replacedBy[value] !== NONE) replacedTwice = true;
      replacedBy[value] = op;
    } else {
      const reads = readsOf.get(value);
      if (reads === undefined) readsOf.set(value, [op]);
      else reads.push(op);
    }
  }
  if (hasMultipleWriters) return 'does not apply';
  return replacedTwice ? 'not linearizable' : { writer, replacedBy, readsOf, happened };
}

interface Blocks {
  readonly first: number[];
  readonly last: number[];
}

/** Builds the blocks. Returns undefined if a block has no valid internal order. */
function blocksOf(compiled: Compiled, links: Links): Blocks | undefined {
  const { kind, b } = compiled;
  const { happened } = links;
  const blocks: Blocks = { first: [], last: [] };
  let placed = 0;
  for (let op = NONE; op < kind.length; op++) {
    // `NONE` represents the implicit write of the initial value.
    if (op !== NONE && (happened[op] === 0 || kind[op] !== WRITE)) continue;
    const members = addBlock(compiled, links, op, op === NONE ? 0 : b[op]!, blocks);
    if (members < 0) return undefined;
    placed += members;
  }
  // An operation outside all blocks depends on a cycle of compare-and-sets, which is impossible.
  let expected = 0;
  for (let op = 0; op < kind.length; op++) expected += happened[op]!;
  return placed === expected ? blocks : undefined;
}

/**
 * Adds the block that starts at the write `root`, or at the initial value if `root` is `NONE`.
 * @returns the number of operations in the block, or -1 if it has no valid order
 */
function addBlock(compiled: Compiled, links: Links, root: number, rootValue: number, blocks: Blocks): number {
  const { b, invokedAt, returnedAt } = compiled;
  let first = root === NONE ? -1 : returnedAt[root]!;
  /** The latest invocation among the preceding links. */
  let last = root === NONE ? -1 : invokedAt[root]!;
  let members = root === NONE ? 0 : 1;
  // An unobserved root value may have other writers. Each of them starts its own block.
  for (let value = rootValue; ;) {
    let latest = last;
    for (const read of links.readsOf.get(value) ?? []) {
      if (returnedAt[read]! < last) return -1;
      latest = Math.max(latest, invokedAt[read]!);
      first = Math.min(first, returnedAt[read]!);
      members++;
    }
    last = latest;
    const next = links.replacedBy[value]!;
    if (next === NONE) break;
    if (returnedAt[next]! < last) return -1;
    last = Math.max(last, invokedAt[next]!);
    first = Math.min(first, returnedAt[next]!);
    members++;
    value = b[next]!;
  }
  blocks.first.push(first);
  blocks.last.push(last);
  return members;
}

/** Whether two blocks must each precede the other. */
function hasBlockCycle({ first, last }: Blocks): boolean {
  // A forward block's value must be in the register throughout [first, last], so forward intervals must not
  // overlap.
  const forward = first.map((_, i) => i).filter((i) => first[i]! < last[i]!);
  forward.sort((x, y) => first[x]! - first[y]!);
  for (let i = 1; i < forward.length; i++) if (first[forward[i]!]! < last[forward[i - 1]!]!) return true;
  // Any other block can take effect anywhere in [last, first]. That range must not lie inside a forward
  // interval.
  for (let i = 0; i < first.length; i++) {
    if (first[i]! < last[i]!) continue;
    let low = 0;
    let high = forward.length;
    while (low < high) {
      const middle = (low + high) >> 1;
      if (first[forward[middle]!]! < last[i]!) low = middle + 1;
      else high = middle;
    }
    if (low > 0 && first[i]! < last[forward[low - 1]!]!) return true;
  }
  return false;
}
