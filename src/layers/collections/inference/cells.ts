/**
 * Divides a changed record into "cells": the parts for which verdicts.ts decides, one by one, between the
 * schema's output and the stored value.
 *
 * A cell holds the values at one path: the stored one, the function's, and those from four passes of the
 * schema. If the schema multiplies `price` by 100 and an update leaves the stored 500 alone, that cell has
 * `stored` and `input` 500, and `again` and `output` 50,000. The division starts at the whole record, and
 * descends only into the objects and lists that the schema changes.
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
 * One part of a record that is being updated, with its values in four runs of the schema: on the stored
 * record (`again`), on the new one (`output`), and then on each once more (`laterAgain`, `laterOutput`), to
 * expose values from the clock or from chance. The last run is skipped if the schema leaves the stored record
 * as it is.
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
  /** The schema's result for the stored record. */
  readonly again: unknown;
  /** The schema's result for the new record, which the update's function has returned. */
  readonly output: unknown;
  readonly laterAgain: unknown;
  readonly laterOutput: unknown;
  /** The cell lies in a list that the schema sorts, although the sort has moved no item this time. */
  readonly isSorted: boolean;
}

export const isReproduced = ({ stored, again, laterAgain }: Cell): boolean =>
  isSame(stored, again) && isSame(stored, laterAgain);

/**
 * Divides a record into parts, and returns those that are not divided further (`leaves`), and the objects and
 * lists that are (`branches`).
 * @param isBlind The schema has no usable output for the stored record, so each part's `again` comes from
 *   another run on the new record.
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

/** Whether a cell can be divided: it is a container that the schema changes, but not in kind or length. */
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
 * Whether `found` equals `first` wherever `first` equals `last`. Those two are the schema's outputs for the
 * same input, so the parts in which they differ come from the clock or from chance, and are ignored.
 */
export function fits(found: unknown, first: unknown, last: unknown): boolean {
  if (!isAlike(first, last)) return !isSame(first, last) || isSame(found, first);
  if (!isAlike(found, first) || itemsOf(found).length !== itemsOf(first).length) return false;
  return partsOf(first).every(([name, part]) => fits(partOf(found, name), part, partOf(last, name)));
}

/**
 * Returns the lists that the schema reorders. The test rotates each list by one item: if the schema keeps the
 * order that it is given, its output rotates too.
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
  // The schema has rejected the rotated record, probably because one list is a tuple. Test the lists field by
  // field, so that the tuple does not hide a sorted list.
  if (passes[1] === undefined && kinds.length > 1) {
    const found = await Promise.all(kinds.map((kind) => sortedAmong(run, value, kind, pathOf)));
    return new Set(found.flatMap((cells) => [...cells]));
  }
  return new Set(
    long.filter((cell) => {
      const [given, first, found, last] = [value, ...passes].map((one) => partAt(one, pathOf(cell)));
      const origins = originsOf(itemsOf(first), itemsOf(given));
      const isPermuted = !origins.includes(undefined) && origins.some((from, at) => from !== at);
      // A tuple has a schema for each position, so rotating it yields new values. That is no sign of a sort.
      const values = new Set(itemsOf(first));
      const isTuple = itemsOf(found).some((item) => typeof item !== 'object' && !values.has(item));
      return (
        isPermuted || (passes[1] !== undefined && !isTuple && !fits(found, rotated(first), rotated(last)))
      );
    }),
  );
}
