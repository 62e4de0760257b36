/**
 * Finds the lists that a schema only "tidies": it sorts or filters them, but does not transform an item a
 * second time.
 *
 * If the schema reorders a list, verdicts.ts cannot judge its items one by one. It must take the schema's
 * output for the whole list, or keep the whole stored list. Suppose that the stored list is `[1, 3]` and an
 * update appends 2. If the schema only sorts, its output `[1, 2, 3]` is right. If it also multiplies each
 * item by 100, its output has multiplied 1 and 3 a second time, and must not be taken.
 */
import { isPlain } from '../../../client/rich_codec.ts';
import { originsOf } from '../item_origins.ts';
import {
  containerOf,
  isAlike,
  isContainer,
  isList,
  isSame,
  itemsOf,
  keyOf,
  type Path,
  partAt,
  partOf,
  partsOf,
  patternOf,
  withoutFields,
  withParts,
} from '../record_parts.ts';
import { strippedFields } from '../stripped_fields.ts';
import { type Case, passOver, passWith } from './case.ts';
import type { Cell } from './cells.ts';
import type { CoarseStamps } from './coarse_stamps.ts';
import { isRespelt, leavesIn, timeOf } from './values.ts';

/**
 * For each list of a stored record: `before` is the list without the fields that the schema strips from its
 * items, and `after` is the schema's output for `before`.
 */
export type BareLists = ReadonlyMap<Cell, Readonly<Record<'before' | 'after', unknown>>>;

/**
 * Removes from the stored record the fields that the schema drops, runs the schema on the rest, and returns
 * each list as it is before and after that run.
 *
 * This separates a one-time conversion from a transform that changes the items on every run. For example, a
 * schema converts the stored item `{ oldName: 'a' }` to `{ name: 'a' }`. That changes the item only once, so
 * it is no reason to distrust the schema's output for the list.
 */
export async function bareListsOf(given: Case, cells: readonly Cell[]): Promise<BareLists> {
  const { root, isBlind } = given;
  const lists = isBlind ? [] : cells.filter(({ stored }) => isList(stored));
  const stripped = lists.length === 0 ? [] : strippedFields(root.stored, root.again);
  if (stripped.length === 0) return new Map();
  const passes = [withoutFields(root.stored, stripped)];
  passes.push(await passOver(given, passes[0]));
  return new Map(
    lists.map((cell) => {
      const [before, after] = passes.map((one) => partAt(one, cell.storedPath!));
      return [cell, { before, after }];
    }),
  );
}

/**
 * Returns the lists that the schema only sorts or filters, so that its output for them is safe to store.
 * Turning `[3, 1]` into `[1, 3]` is safe. Turning it into `[100, 300]` is not, because the stored numbers
 * were already scaled. A list must meet two conditions:
 * - Running the schema on its own output changes the list no further.
 * - Each item in the output has the values that it had in the input. Differences in letter case, outer spaces
 *   or type ('5' and 5) are allowed, and so are numbers that the schema computes, such as a total. A list of
 *   strings is exempt from this condition.
 */
export async function tidiedLists(
  given: Case,
  lists: readonly Cell[],
  read: ReadonlyMap<string, Path>,
  coarse: CoarseStamps,
  bare: BareLists,
): Promise<Set<Cell>> {
  if (lists.length === 0) return new Set();
  const { isBlind, root } = given;
  const pathOf = (cell: Cell): Path => (isBlind ? cell.path : cell.storedPath!);
  const twice = await passOver(
    given,
    withParts(
      isBlind ? root.input : root.stored,
      lists.map((cell) => [pathOf(cell), cell.again]),
    ),
  );
  const named = new Set(Array.from(read.values(), patternOf));
  const outermost = new Set(lists.map(({ path }) => keyOf(path)));
  const stamped = new Set<string>();
  for (const cell of lists)
    for (const { path, value } of leavesIn(cell.laterAgain, cell.path))
      if (typeof value === 'number' && timeOf(value) > 0 && !named.has(patternOf(path)))
        if (await coarse.mayBeAt(path, value)) stamped.add(patternOf(path));
  function isTidied(before: unknown, after: unknown, path: Path): boolean {
    const isSum = !named.has(patternOf(path)) && typeof after === 'number' && !stamped.has(patternOf(path));
    if (!isAlike(before, after)) return isSum || isRespelt(before, after);
    if (!isList(before))
      return partsOf(before).every(
        ([name, part]) =>
          (isPlain(after) && !Object.hasOwn(after, name)) ||
          isTidied(part, partOf(after, name), [...path, name]),
      );
    const [old, items] = [itemsOf(before), itemsOf(after)];
    if (old.every((item) => typeof item === 'string')) return true;
    // The schema has emptied a list of numbers inside another list. It may have scaled the stored numbers a
    // second time and then filtered them out, which would lose data. Only outermost lists are tested for that
    // (`emptied` below), so treat a nested one as unsafe.
    if (!given.runsInParts && items.length === 0 && typeof old[0] === 'number' && !outermost.has(keyOf(path)))
      return false;
    return originsOf(items, old, true).every(
      (from, at) => from !== undefined && isTidied(old[from], items[at], [...path, at]),
    );
  }
  // If the schema empties a list, no item is left to show whether it only filters. It may have scaled a
  // stored `[500]` a second time to `[50000]`, and then dropped that as too large. To find out, run the
  // schema with every number in the list set to 1. If a 1 comes out as another number, the schema scales.
  const emptied = given.runsInParts ? [] : lists.filter(({ again }) => itemsOf(again).length === 0);
  const small = await passWith(given, emptied, ({ stored }) => withOnes(stored));
  const converted = new Set(
    emptied.filter(
      ({ stored, path }) => small !== undefined && !isTidied(withOnes(stored), partAt(small, path), path),
    ),
  );
  return new Set(
    lists.filter(
      (cell) =>
        !converted.has(cell) &&
        isSame(partAt(twice, pathOf(cell)), cell.again) &&
        (isTidied(isBlind ? cell.input : cell.stored, cell.laterAgain, cell.path) ||
          (isList(bare.get(cell)?.after) &&
            isTidied(bare.get(cell)!.before, bare.get(cell)!.after, cell.path))),
    ),
  );
}

function withOnes(value: unknown): unknown {
  if (!isContainer(value)) return typeof value === 'number' ? 1 : value;
  return containerOf(
    value,
    partsOf(value).map(([name, part]) => [name, withOnes(part)]),
  );
}
