/**
 * Divides a changed record into the cells that are decided one by one.
 *
 * Invariant: a list whose items the schema moves or removes is one cell, so no item gets another's fields.
 */
import { originsOf } from '../item_origins.ts';
import {
  containerOf,
  groupsOf,
  isAlike,
  isList,
  isSame,
  itemsOf,
  type Path,
  partAt,
  partOf,
  partsOf,
  patternOf,
  withParts,
} from '../record_parts.ts';
import { outputOf, type Run, tryRun } from '../schema_runs.ts';
import { sourcesOf } from './sources.ts';

/** One part of a record. The four passes ran in the order of their fields here. */
export interface Cell {
  readonly path: Path;
  /** Undefined within a new item. */
  readonly storedPath: Path | undefined;
  readonly stored: unknown;
  /** What the function returned. */
  readonly input: unknown;
  /** The schema's result for the stored record. */
  readonly again: unknown;
  /** Its result for the input. */
  readonly output: unknown;
  readonly laterAgain: unknown;
  readonly laterOutput: unknown;
  /** It lies in a list that the schema sorts, though no item has moved this time. */
  readonly isSorted: boolean;
}

export const isReproduced = ({ stored, again, laterAgain }: Cell): boolean =>
  isSame(stored, again) && isSame(stored, laterAgain);

/** @param isBlind The schema refuses the stored record, so `again` is another result for the input. */
export async function cellsOf(
  run: Run,
  root: Cell,
  isBlind: boolean,
): Promise<{ leaves: Cell[]; branches: Cell[] }> {
  const found = { leaves: [] as Cell[], branches: [] as Cell[] };
  for (let level = [root]; level.length > 0; ) {
    const open = new Set(level.filter((cell) => isOpen(cell, isBlind)));
    const lists = [...open].filter(({ input }) => isList(input));
    const sorted = await sortedAmong(run, root.input, lists, ({ path }) => path);
    if (!isBlind)
      for (const cell of await sortedAmong(run, root.stored, lists, ({ storedPath }) => storedPath!))
        sorted.add(cell);
    for (const cell of sorted)
      if (!hasStayed(cell.output, cell.input) || !(isBlind || hasStayed(cell.again, cell.stored)))
        open.delete(cell);
    for (const cell of level) (open.has(cell) ? found.branches : found.leaves).push(cell);
    level = [...open].flatMap((cell) => partsOfCell(cell, cell.isSorted || sorted.has(cell), isBlind));
  }
  return found;
}

function isOpen(cell: Cell, isBlind: boolean): boolean {
  const { stored, input, again, output } = cell;
  if (isReproduced(cell) || ![input, again, output].every((one) => isAlike(stored, one))) return false;
  const sizeOf = (list: unknown): number => partsOf(list as object).length;
  return (
    !isList(input) || (sizeOf(output) === sizeOf(input) && (isBlind || sizeOf(again) === sizeOf(stored)))
  );
}

function partsOfCell(cell: Cell, isSorted: boolean, isBlind: boolean): Cell[] {
  const sourceOf = sourcesOf(cell.input, cell.stored)!;
  const names = new Set(
    [cell.output, cell.input].flatMap((one) => partsOf(one as object).map(([name]) => name)),
  );
  return Array.from(names, (name) => {
    const from = sourceOf(name);
    const old = (value: unknown, at = from): unknown => (from === undefined ? undefined : partOf(value, at!));
    return {
      path: [...cell.path, name],
      storedPath: from === undefined ? undefined : [...cell.storedPath!, from],
      stored: old(cell.stored),
      input: partOf(cell.input, name),
      again: old(cell.again, isBlind ? name : from),
      output: partOf(cell.output, name),
      laterAgain: old(cell.laterAgain, isBlind ? name : from),
      laterOutput: partOf(cell.laterOutput, name),
      isSorted,
    };
  });
}

const hasStayed = (output: unknown, input: unknown): boolean =>
  itemsOf(input).length < 2 ||
  originsOf(itemsOf(output), itemsOf(input), true).every((from, at) => from === at);

function rotated(list: unknown): unknown {
  if (!isList(list)) return list;
  const parts = partsOf(list);
  return containerOf(list, [...parts.slice(1), ...parts.slice(0, 1)]);
}

/** Whether `found` has all the parts on which two passes agree, which leaves out random ones and stamps. */
export function fits(found: unknown, first: unknown, last: unknown): boolean {
  if (!isAlike(first, last)) return !isSame(first, last) || isSame(found, first);
  if (!isAlike(found, first) || itemsOf(found).length !== itemsOf(first).length) return false;
  return partsOf(first).every(([name, part]) => fits(partOf(found, name), part, partOf(last, name)));
}

/** Returns the lists whose order is the schema's: rotating them in its input does not rotate its output. */
async function sortedAmong(
  run: Run,
  value: unknown,
  lists: readonly Cell[],
  pathOf: (cell: Cell) => Path,
): Promise<Set<Cell>> {
  const long = lists.filter((cell) => itemsOf(partAt(value, pathOf(cell))).length > 1);
  if (long.length === 0) return new Set();
  const turned = withParts(
    value,
    long.map(pathOf).map((path) => [path, rotated(partAt(value, path))]),
  );
  const passes: unknown[] = [];
  for (const one of [value, turned, value]) passes.push(outputOf(await tryRun(run, one)));
  const kinds = [...groupsOf(long, ({ path }) => patternOf(path)).values()];
  // A tuple cannot be rotated, which must not hide the other lists.
  if (passes[1] === undefined && kinds.length > 1) {
    const found = await Promise.all(kinds.map((kind) => sortedAmong(run, value, kind, pathOf)));
    return new Set(found.flatMap((cells) => [...cells]));
  }
  return new Set(
    long.filter((cell) => {
      const [given, first, found, last] = [value, ...passes].map((one) => partAt(one, pathOf(cell)));
      const origins = originsOf(itemsOf(first), itemsOf(given));
      const isPermuted = !origins.includes(undefined) && origins.some((from, at) => from !== at);
      // Each position of a tuple has its own schema, so a rotation gives other values.
      const values = new Set(itemsOf(first));
      const isTuple = itemsOf(found).some((item) => typeof item !== 'object' && !values.has(item));
      return (
        isPermuted || (passes[1] !== undefined && !isTuple && !fits(found, rotated(first), rotated(last)))
      );
    }),
  );
}
