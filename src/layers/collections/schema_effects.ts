/**
 * Compares the input of one run of a schema with its output, to show what the schema has done.
 *
 * Invariant: a stripped field counts as `isPlaced` only if its path leads to the same object in the output.
 */
import { typeName } from '../../client/codecs.ts';
import { isPlain } from '../../client/rich_codec.ts';
import { richTypeOf } from '../../client/stored_value.ts';
import {
  atPlacesOf,
  digestOf,
  groupsOf,
  isContainer,
  isList,
  isSame,
  type Part,
  type Path,
  partsOf,
  partsWithin,
  placeOf,
} from './record_parts.ts';

/** A part of the input, and what the output has in its place. */
export interface Replaced extends Part {
  readonly by: unknown;
}
export interface Stripped extends Part {
  readonly isPlaced: boolean;
}
export interface Effects {
  readonly added: Part[];
  readonly stripped: Stripped[];
  readonly replaced: Replaced[];
  /** The lists whose items do not match by position, because the schema sorts, filters or changes them. */
  readonly rearranged: Part[];
}

/** REQUIRES: `output` has no cycle. */
export function effectsOf(input: unknown, output: unknown, path: Path = []): Effects {
  const effects: Effects = { added: [], stripped: [], replaced: [], rearranged: [] };
  compare(input, output, path, effects);
  return effects;
}

function compare(value: unknown, by: unknown, path: Path, effects: Effects): void {
  if (value === by) return;
  if (value === undefined) effects.added.push({ path, value: by });
  else if (!isContainer(value) || typeName(value) !== typeName(by)) {
    if (!isEquivalent(value, by)) effects.replaced.push({ path, value, by });
  } else if (isList(value)) compareLists([...value], [...(by as Iterable<unknown>)], path, effects);
  else {
    const [given, made] = [partsOf(value), partsOf(by)];
    for (const [name, part] of given)
      if (part !== undefined && isPlain(value) && !made.has(name))
        effects.stripped.push({ path: [...path, name], value: part, isPlaced: true });
      else compare(part, made.get(name), [...path, name], effects);
    for (const [name, part] of made) if (!given.has(name)) compare(undefined, part, [...path, name], effects);
  }
}

function compareLists(given: unknown[], made: unknown[], path: Path, effects: Effects): void {
  if (given.length === made.length) {
    const items = given.map((item, at) => effectsOf(item, made[at], [...path, at]));
    // A field that one item gains and another loses suggests that the two have changed places.
    const isGained = atPlacesOf(
      items.flatMap(({ added }) => added.flatMap((part) => partsWithin(part.value, part.path))),
    );
    const hasMovedField = items.some(({ stripped, replaced, rearranged }) =>
      [...stripped, ...replaced, ...rearranged].some(isGained),
    );
    // If all other items are in their places, so is the one that has changed.
    const changed = items.filter(({ replaced, rearranged }) => replaced.length + rearranged.length > 0);
    if (!hasMovedField && changed.length <= 1) {
      for (const item of items)
        for (const kind of ['added', 'stripped', 'replaced', 'rearranged'] as const)
          for (const part of item[kind]) (effects[kind] as Part[]).push(part);
      return;
    }
  }
  effects.rearranged.push({ path, value: given });
  compareUnordered(given, made, path, effects);
}

/** Finds the values of a list's items that no item of the output has at the same place. */
function compareUnordered(given: unknown[], made: unknown[], path: Path, effects: Effects): void {
  const markOf = (part: Part): string => `${placeOf(part)}=${digestOf(part.value)}`;
  const parts = partsWithin(made, path);
  const places = new Set(parts.map(placeOf));
  const leaves = parts.filter(({ value }) => !isContainer(value));
  const containers = new Set(parts.filter(({ value }) => isContainer(value)).map(placeOf));
  const unmatched = groupsOf(leaves, markOf);
  const missing: Part[] = [];
  const visit = (part: Part): void => {
    if (part.value === undefined) return;
    if (isContainer(part.value) && containers.has(placeOf(part)))
      for (const [name, value] of partsOf(part.value)) visit({ path: [...part.path, name], value });
    else if (typeof part.path.at(-1) === 'string' && !places.has(placeOf(part)))
      effects.stripped.push({ ...part, isPlaced: false });
    else if (unmatched.get(markOf(part))?.pop() === undefined) missing.push(part);
  };
  visit({ path, value: given });
  const newcomers = groupsOf([...unmatched.values()].flat().reverse(), placeOf);
  for (const part of missing) {
    const by = newcomers.get(placeOf(part))?.pop()?.value;
    if (!isEquivalent(part.value, by)) effects.replaced.push({ ...part, by });
  }
}

/** Whether two values differ at most in letter case, outer spaces or type, as '5' and 5 do. */
function isEquivalent(value: unknown, by: unknown): boolean {
  if (typeof value !== 'string' && typeof value !== 'number') return isSame(value, by);
  if (typeName(by) === 'Date') return Number(new Date(value)) === Number(by);
  if (/^(URL|Temporal\..+)$/.test(typeName(by))) return isSame(richTypeOf(by)?.read(value), by);
  const textOf = (one: unknown): string => String(one).trim().toLowerCase();
  return by !== undefined && typeof by !== 'object' && textOf(value) === textOf(by);
}
