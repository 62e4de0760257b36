/**
 * Follows the items of a list through a schema, which may sort and filter them, and change their fields.
 *
 * Invariant: an item that has moved is recognized only by values that no other item has, and only if
 * they all agree.
 */
import { digestOf, isContainer, isList, keyOf, partsOf, positionsBy } from './record_parts.ts';

/** For each item of an output, its position in the input, or undefined where that cannot be told. */
export type Origins = readonly (number | undefined)[];
/** A part's place within its item, and its value. */
type Leaf = readonly [place: string, digest: string];

/** Ends the walk above any cycle in a caller's value. */
const MAX_LEVELS = 6;

function leavesOf(value: unknown, place = '', levels = MAX_LEVELS): Leaf[] {
  if (!isContainer(value) || levels === 0) return [[place, digestOf(value, 0)]];
  return partsOf(value).flatMap(([name, part]) =>
    part === undefined ? [] : leavesOf(part, place + keyOf([isList(value) ? '' : name]), levels - 1),
  );
}

/** Lists the values within each item of `own`, with their places. Places that `other` lacks are left out. */
export function marksOf(own: readonly unknown[], other: readonly unknown[]): string[][] {
  const places = new Set(other.flatMap((item) => leavesOf(item)).map(([place]) => place));
  return own.map((item) =>
    leavesOf(item)
      .filter(([place]) => places.has(place))
      .map((leaf) => leaf.join('='))
      .sort(),
  );
}

/** @param isReordered The schema is known to move items, so that a position proves nothing. */
export function originsOf(
  outputs: readonly unknown[],
  inputs: readonly unknown[],
  isReordered = false,
): Origins {
  const [made, given] = [marksOf(outputs, inputs), marksOf(inputs, outputs)];
  const isEqual = (at: number): boolean => made[at]?.join() === given[at]?.join();
  const displaced = new Set(given.flatMap((marks, at) => (isEqual(at) ? [] : marks.join())));
  const hasMoves =
    isReordered ||
    made.length !== given.length ||
    made.some((marks, at) => !isEqual(at) && displaced.has(marks.join()));
  const equals = positionsBy(given, (_, at) => [given[at]!.join()]);
  const origins = made.map((marks, at) =>
    hasMoves ? equals.get(marks.join())?.pop() : isEqual(at) ? at : undefined,
  );

  const taken = new Set(origins);
  const owners = positionsBy(given, (_, at) => (taken.has(at) ? [] : [...new Set(given[at])]));
  const heirs = positionsBy(made, (_, at) => (origins[at] === undefined ? [...new Set(made[at])] : []));
  const votesFor = (at: number): number[] =>
    made[at]!.flatMap((mark) =>
      owners.get(mark)?.length === 1 && heirs.get(mark)!.length === 1 ? owners.get(mark)! : [],
    );
  const open = origins.flatMap((from, at) => (from === undefined ? { at, votes: votesFor(at) } : []));
  const hasStayed = !hasMoves && open.every(({ at, votes }) => votes.every((from) => from === at));
  for (const { at, votes } of open)
    origins[at] = hasStayed ? at : new Set(votes).size === 1 ? votes[0] : undefined;
  const shares = positionsBy(origins, (from) => [String(from)]);
  return origins.map((from) => (shares.get(String(from))!.length === 1 ? from : undefined));
}
