/** Finds what a new value of a record shares with the stored one. */
import { typeName } from '../../client/codecs.ts';
import { isPlain } from '../../client/rich_codec.ts';
import { fieldOf } from './indexes.ts';

/** The name of a field, or the position of an item. */
export type Name = string | number;
type Container = object;

/** An edited item is compared with this many stored ones that share a field's value. */
const MAX_CANDIDATES = 16;
/** The last `listOf` of each set, so that `partOf` need not copy it for every item. */
const itemsOfSets = new WeakMap<object, unknown[]>();

/** A set counts as the array of its items. */
function listOf(value: unknown): unknown {
  if (typeName(value) !== 'Set') return value;
  const items = [...(value as Set<unknown>)];
  itemsOfSets.set(value as object, items);
  return items;
}

export const isContainer = (value: unknown): value is Container =>
  Array.isArray(value) || isPlain(value) || ['Set', 'Map'].includes(typeName(value));

export function partsOf(value: Container): [Name, unknown][] {
  const list = listOf(value);
  return isPlain(list) ? Object.entries(list) : [...(list as Map<Name, unknown>).entries()];
}

export const partOf = (value: unknown, name: Name): unknown =>
  typeName(value) === 'Map'
    ? (value as Map<Name, unknown>).get(name)
    : fieldOf(itemsOfSets.get(value as object) ?? listOf(value), name);

/** Returns a container of the same kind as `like`. */
export function containerOf(like: Container, parts: readonly (readonly [Name, unknown])[]): Container {
  const type = typeName(like);
  if (type === 'Object') return Object.fromEntries(parts);
  const items = parts.map(([, part]) => part);
  return type === 'Map' ? new Map(parts) : type === 'Set' ? new Set(items) : items;
}

/** Whether a transform has left nothing of a value, as a fallback or a second rounding does. */
export const isErased = (before: unknown, after: unknown): boolean =>
  Boolean(before) && !after && (after === null || after === undefined || typeof after === typeof before);

/** JSON omits an undefined field, which then reads as undefined again. */
const fieldsOf = (value: object): [string, unknown][] =>
  Object.entries(value).filter(([, field]) => field !== undefined);

/** Whether two values are stored alike, in any order of fields. */
export function isSame(a: unknown, b: unknown): boolean {
  if (a === b || Object.is(a, b)) return true;
  const type = typeName(a);
  if (type !== typeName(b)) return false;
  if (type === 'Date') return Number(a) === Number(b);
  if (type === 'Map' || type === 'Set' || type === 'Uint8Array')
    return isSame([...(a as Iterable<unknown>)], [...(b as Iterable<unknown>)]);
  if (Array.isArray(a) && Array.isArray(b))
    return a.length === b.length && a.every((item, at) => isSame(item, b[at]));
  if (!isPlain(a) || !isPlain(b)) return false;
  const fields = fieldsOf(a);
  return fields.length === fieldsOf(b).length && fields.every(([name, it]) => isSame(it, fieldOf(b, name)));
}

/** Values that are the same have the same digest. It ends above any cycle in a caller's value. */
function digestOf(value: unknown, levels = 4): string {
  if (!isContainer(value) || levels === 0)
    return typeName(value) === 'Date'
      ? String(Number(value))
      : typeof value === 'object'
        ? ''
        : String(value);
  return partsOf(value)
    .filter(([, part]) => part !== undefined)
    .map(([name, part]) => `${name}:${digestOf(part, levels - 1)}`)
    .sort()
    .join();
}

/**
 * Tells for each part of `input` the name of the stored part that it comes from, or undefined for a new item.
 * An item comes from an equal one, or from the free one with most of its fields, or from its own position.
 * Returns undefined unless both values are containers of one kind.
 */
export function sourcesOf(given: unknown, old: unknown): ((name: Name) => Name | undefined) | undefined {
  if (!isContainer(given) || typeName(given) !== typeName(old)) return undefined;
  const [input, stored] = [listOf(given), listOf(old)];
  if (!Array.isArray(input) || !Array.isArray(stored)) return (name) => name;
  const sources = input.map((item, at) => (isSame(item, stored[at]) ? at : undefined));
  const taken = new Set(sources);
  const take = (at: number, from: number | undefined): void => {
    sources[at] = from;
    taken.add(from);
  };
  const equals = positionsBy(stored, (item) => [digestOf(item)]);
  for (const [at, item] of input.entries()) {
    const alike = sources[at] === undefined ? (equals.get(digestOf(item)) ?? []) : [];
    while (alike.length > 1 && taken.has(alike.at(-1))) alike.pop();
    const from = alike.findLast((one) => isSame(item, stored[one]));
    // An object that equals a stored one is a copy of it. A second number or text may well be new.
    if (from !== undefined && (!taken.has(from) || isContainer(item))) take(at, from);
  }
  const digestsOf = (item: unknown): string[] =>
    isPlain(item) ? fieldsOf(item).map(([name, field]) => `${name}:${digestOf(field)}`) : [];
  const sharing = positionsBy(stored, (item, at) => (taken.has(at) ? [] : digestsOf(item)));
  const pairs = input.flatMap((item, at) => {
    if (sources[at] !== undefined) return [];
    const own = new Set(digestsOf(item));
    const candidates = [...own].flatMap((digest) => sharing.get(digest)?.slice(-MAX_CANDIDATES) ?? []);
    const sharedWith = (from: number): number => digestsOf(stored[from]).filter((one) => own.has(one)).length;
    return [...new Set([at, ...candidates])].map((from) => ({ at, from, shared: sharedWith(from) }));
  });
  for (const { at, from } of pairs.sort(
    (a, b) => b.shared - a.shared || Math.abs(a.from - a.at) - Math.abs(b.from - b.at),
  ))
    if (sources[at] === undefined && !taken.has(from)) take(at, from);
  return (at) => sources[Number(at)];
}

/** Groups the positions of items, the first one last. */
function positionsBy(items: readonly unknown[], keysOf: (item: unknown, at: number) => string[]) {
  const positions = new Map<string, number[]>();
  for (let at = items.length - 1; at >= 0; at--)
    for (const key of keysOf(items[at], at))
      if (positions.get(key)?.push(at) === undefined) positions.set(key, [at]);
  return positions;
}
