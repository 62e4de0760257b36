/**
 * Finds the lists that a schema only "tidies": it sorts or filters them, but does not transform an item a
 * second time.
 *
 * A list that the schema reorders is one cell (cells.ts), so verdicts.ts must take or keep it whole. Suppose
 * that the stored list is `[1, 3]` and an update appends 2. If the schema only sorts, its output `[1, 2, 3]`
 * is right. If it also multiplies each item by 100, its output has multiplied 1 and 3 a second time, and must
 * not be taken.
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

/** For each stored list: the list without the fields that the schema strips, and the output for that. */
export type BareLists = ReadonlyMap<Cell, Readonly<Record<'before' | 'after', unknown>>>;

/**
 * Removes from the stored record the fields that the schema drops, runs the schema on the rest, and returns
 * each list before and after that run. For example, list items may hold the old name of a renamed field.
 * Dropping it changes those items only once, and must not look like a transform that changes them on every
 * run.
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
 * Returns the lists that the schema only sorts or filters, so that its output is safe to store. A further run
 * must change nothing, and each remaining item must keep its values, apart from letter case, outer spaces,
 * type ('5' and 5) and numbers that the schema derives. A list of strings needs only the first condition.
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
    // The schema has emptied a nested list of numbers, perhaps by scaling them a second time and then
    // filtering them. The check for that below covers only the outermost lists, so assume the worst.
    if (!given.runsInParts && items.length === 0 && typeof old[0] === 'number' && !outermost.has(keyOf(path)))
      return false;
    return originsOf(items, old, true).every(
      (from, at) => from !== undefined && isTidied(old[from], items[at], [...path, at]),
    );
  }
  // A list that comes out empty has no item to compare. The schema may have scaled its stored numbers a
  // second time, and then filtered them out. So run it with every number set to 1, and see if it changes the
  // ones.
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
