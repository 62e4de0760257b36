/**
 * Divides a changed record into "cells": the parts for which verdicts.ts decides, one by one, between the
 * schema's output and the stored value.
 *
 * A cell holds the values at one path: the stored value, the value that the update's function returns
 * (`input`), and the schema's outputs for the stored record (`again`) and for the new one (`output`). If the
 * schema multiplies `price` by 100 and an update leaves the stored 500 alone, that cell has `stored` and
 * `input` 500, and `again` and `output` 50,000. The division starts at the whole record, and descends only
 * into the objects and lists that the schema changes.
 *
 * Invariant: a list whose items the schema moves or removes stays one cell. Its positions do not correspond
 * between input and output, so deciding field by field would give one item the fields of another.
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

/**
 * One part of a record that is being updated, such as a field or a list item. It holds the part's stored and
 * new value, and its value in the outputs of four runs of the schema:
 * - `again`, from a run on the stored record, and `output`, from a run on the new record.
 * - `laterAgain` and `laterOutput`, from repeating those two runs. A value that differs in the repeat comes
 *   from the clock or a random generator.
 *
 * If the schema leaves the stored record as it is, the fourth run is skipped, and `laterOutput` is `output`.
 */
export interface Cell {
  readonly path: Path;
  /**
   * The part's path in the stored record. It differs if the update has moved the list item that holds the
   * part, and is undefined if the update has added that item.
   */
  readonly storedPath: Path | undefined;
  readonly stored: unknown;
  /** The part's value in the record that the function of `update` or `migrate` has returned. */
  readonly input: unknown;
  /** The part's value after running the schema again on the stored record. */
  readonly again: unknown;
  /** The part's value after running the schema on the record that the update's function has returned. */
  readonly output: unknown;
  readonly laterAgain: unknown;
  readonly laterOutput: unknown;
  /**
   * True if this part of the record is inside a list that the schema sorts. The list was already in order, or
   * it would not have been divided into parts.
   */
  readonly isSorted: boolean;
}

export const isReproduced = ({ stored, again, laterAgain }: Cell): boolean =>
  isSame(stored, again) && isSame(stored, laterAgain);

/**
 * Divides a changed record into parts, so that each can get either the schema's output or its stored value.
 * Returns the parts that are not divided further (`leaves`), and the objects and lists that are (`branches`).
 * @param isBlind True if the schema gives no usable output for the stored record. `Cell.again`, which
 *   normally holds that output, then holds the output of an extra run on the new record.
 */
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

/**
 * Whether to divide this part of the record into its fields or items. It must be an object or list that the
 * schema changes. It must also keep its type, and a list its length, so that the fields or items of input and
 * output can be paired.
 */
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

/**
 * Whether `found` equals `first`, ignoring the values that come from the clock or a random generator. `first`
 * and `last` are two outputs of the schema for the same input, so such values differ between them. For
 * example, if `first` is `{ n: 1, id: 'x' }` and `last` is `{ n: 1, id: 'y' }`, only `n` is compared.
 */
export function fits(found: unknown, first: unknown, last: unknown): boolean {
  if (!isAlike(first, last)) return !isSame(first, last) || isSame(found, first);
  if (!isAlike(found, first) || itemsOf(found).length !== itemsOf(first).length) return false;
  return partsOf(first).every(([name, part]) => fits(partOf(found, name), part, partOf(last, name)));
}

/**
 * Returns the lists that the schema reorders, even if they happen to be in order already. The test gives the
 * schema each list rotated by one item, `[2, 3, 1]` for `[1, 2, 3]`. A schema that keeps the order returns a
 * rotated output, and one that sorts does not.
 */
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
  // The schema has rejected the record in which all lists were rotated at once. Probably one of them is a
  // tuple, such as `[string, number]`, which is invalid in another order. Test the lists of each field
  // separately, so that the tuple does not spoil the test of the other lists.
  if (passes[1] === undefined && kinds.length > 1) {
    const found = await Promise.all(kinds.map((kind) => sortedAmong(run, value, kind, pathOf)));
    return new Set(found.flatMap((cells) => [...cells]));
  }
  return new Set(
    long.filter((cell) => {
      const [given, first, found, last] = [value, ...passes].map((one) => partAt(one, pathOf(cell)));
      const origins = originsOf(itemsOf(first), itemsOf(given));
      const isPermuted = !origins.includes(undefined) && origins.some((from, at) => from !== at);
      // A tuple has its own schema for each position, so a rotated item gets another transform and comes out
      // as a new value. The output then differs from the rotated original, although nothing was sorted.
      const values = new Set(itemsOf(first));
      const isTuple = itemsOf(found).some((item) => typeof item !== 'object' && !values.has(item));
      return (
        isPermuted || (passes[1] !== undefined && !isTuple && !fits(found, rotated(first), rotated(last)))
      );
    }),
  );
}
