/**
 * Confirms by further passes which item of a list has become which, before an unknown field goes with it.
 * item_origins.ts compares only values, and a new item may come out just like one that a cap has dropped.
 *
 * Invariant: an item whose origin is in doubt has none, so that `update` refuses to place its fields.
 * Items that come out equal may exchange places if all of them stay.
 */
import { marksOf, type Origins, originsOf } from './item_origins.ts';
import {
  containerOf,
  digestOf,
  groupsOf,
  isSame,
  itemsOf,
  keyOf,
  partAt,
  patternOf,
  withParts,
} from './record_parts.ts';
import { outputOf, type Run, tryRun } from './schema_runs.ts';
import { type ChangedList, type Stripped, strippedFields } from './stripped_fields.ts';

interface Followed extends ChangedList {
  origins: Origins;
}

/**
 * Like `strippedFields`. Each round follows the lists of one more level.
 * @param comparable The input without the fields of items that the schema overwrites.
 */
export async function followedFields(
  run: Run,
  { input, comparable, output }: Readonly<Record<'input' | 'comparable' | 'output', unknown>>,
): Promise<Stripped[]> {
  const known = new Map<string, Followed>();
  const passWith = async (
    lists: readonly Followed[],
    select: (items: unknown[], list: Followed) => unknown[],
  ) => {
    const changes = lists.map((list) => {
      const like = partAt(input, list.path) as object;
      return [list.path, containerOf(like, [...select(itemsOf(like), list).entries()])] as const;
    });
    return outputOf(await tryRun(run, withParts(input, changes)));
  };
  for (;;) {
    const open: Followed[] = [];
    const fields = strippedFields(comparable, output, (list) => {
      const origins = known.get(keyOf(list.path))?.origins;
      if (origins === undefined) open.push({ ...list, origins: guessedOrigins(list) });
      return origins ?? [];
    });
    if (open.length === 0) return fields;
    for (const lists of groupsOf(open, ({ path }) => patternOf(path)).values()) {
      const shrunk = lists.filter(({ made, given }) => made.length > 0 && made.length < given.length);
      const rest = shrunk.length > 0 ? await passWith(shrunk, droppedFrom) : undefined;
      for (const list of shrunk) list.origins = withoutRivalled(list, partAt(rest, list.outputPath));

      const assumed = lists.filter(reliesOnPositions);
      const passes: unknown[] = [];
      for (const turn of assumed.length > 0 ? [0, 1, 0] : [])
        passes.push(await passWith(assumed, (items) => [...items.slice(turn), ...items.slice(0, turn)]));
      // A schema that refuses the rotated items, as a tuple does, does not sort them.
      for (const list of passes[1] === undefined ? [] : assumed)
        if (!keepsOrder(list, passes)) list.origins = originsOf(list.made, list.given, true);
    }
    for (const list of open) known.set(keyOf(list.path), list);
  }
}

function droppedFrom(items: readonly unknown[], { origins }: Followed): unknown[] {
  const taken = new Set(origins);
  return items.filter((_, at) => !taken.has(at));
}

/** Also recognizes an item to which the schema has only added defaults. */
function guessedOrigins({ made, given }: ChangedList): Origins {
  const origins = originsOf(made, given);
  if (!origins.includes(undefined)) return origins;
  const [taken, givenMarks] = [new Set(origins), marksOf(given, made)];
  const free = [...given.keys()].filter((from) => !taken.has(from) && givenMarks[from]!.length > 0);
  return marksOf(made, given).map((marks, at) => {
    if (origins[at] !== undefined) return origins[at];
    const own = new Set(marks);
    const [from, other] = free.filter((one) => givenMarks[one]!.every((mark) => own.has(mark)));
    if (other !== undefined || taken.has(from)) return undefined;
    taken.add(from);
    return from;
  });
}

/**
 * Takes the origin from each item that a dropped one could have become too.
 * @param alone What the schema makes of the dropped items without the others.
 */
function withoutRivalled(list: Followed, alone: unknown): Origins {
  const { made, given, origins } = list;
  const dropped = droppedFrom(given, list);
  // A cap may have hidden some of them again.
  const mayBeHidden = alone === undefined || dropped.length > made.length;
  const rivals = [marksOf(itemsOf(alone), given), mayBeHidden ? marksOf(dropped, made) : []];
  const equals = rivals.map((all) => groupsOf(all, (marks) => marks.join()));
  const shared = new Set(rivals.flat(2));
  const copies = groupsOf(dropped, (item) => digestOf(item));
  const givenMarks = marksOf(given, made);
  return marksOf(made, given).map((marks, at) => {
    const from = origins[at];
    if (from === undefined) return undefined;
    const [before, after] = [givenMarks[from]!, new Set(marks)];
    const copyCount =
      copies.get(digestOf(given[from]))?.filter((one) => isSame(one, given[from])).length ?? 0;
    if (equals.some((all) => (all.get(marks.join())?.length ?? 0) > copyCount)) return undefined;
    const isUnchanged = before.every((mark) => after.has(mark));
    return isUnchanged || before.some((mark) => after.has(mark) && !shared.has(mark)) ? from : undefined;
  });
}

/** Whether nothing but their positions tells several items apart. */
function reliesOnPositions({ made, given, origins }: Followed): boolean {
  if (made.length !== given.length || origins.some((from, at) => from !== at)) return false;
  return originsOf(made, given, true).filter((from) => from === undefined).length > 1;
}

/** Whether the rotated input gives a rotated output, in the values on which the two other passes agree. */
function keepsOrder({ given, outputPath }: Followed, passes: readonly unknown[]): boolean {
  const [first, rotated, last] = passes.map((pass) => marksOf(itemsOf(partAt(pass, outputPath)), given));
  return first!.every((marks, at) => {
    const [moved, steady] = [new Set(rotated!.at(at - 1)), new Set(last![at])];
    return marks.every((mark) => moved.has(mark) || !steady.has(mark));
  });
}
