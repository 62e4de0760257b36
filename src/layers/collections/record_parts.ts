/** Addresses, compares and replaces the parts of a record: its fields, items and entries. */
import { typeName } from '../../client/codecs.ts';
import { isPlain } from '../../client/rich_codec.ts';
import { fieldOf } from './indexes.ts';

/** The name of a field, or the position of an item. */
export type Name = string | number;
export type Path = readonly Name[];
type Container = object;

/** No record is deeper, but a caller's value may have a cycle. */
export const MAX_LEVELS = 100;
/** The last `listOf` of each set, so that `partOf` need not copy it for every item. */
const itemsOfSets = new WeakMap<object, unknown[]>();

/** A set counts as the array of its items. */
export function listOf(value: unknown): unknown {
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

export const partAt = (value: unknown, path: Path): unknown => path.reduce(partOf, value);
export const keyOf = (path: Path): string => path.map((name) => `\0${name}`).join('');
/** Like `keyOf`, and the same for all items of a list. */
export const patternOf = (path: Path): string =>
  keyOf(path.map((name) => (typeof name === 'number' ? '' : name)));
/** The paths from the record itself down to a part. */
export const pathsTo = (path: Path): Path[] => [[], ...path.map((_, at) => path.slice(0, at + 1))];

export const isList = (value: unknown): value is Iterable<unknown> =>
  Array.isArray(value) || typeName(value) === 'Set';
export const itemsOf = (list: unknown): unknown[] => (isList(list) ? [...list] : []);
/** Whether two values are containers of one kind. */
export const isAlike = (a: unknown, b: unknown): a is Container =>
  isContainer(a) && isContainer(b) && typeName(a) === typeName(b);

/** Returns a container of the same kind as `like`. */
export function containerOf(like: Container, parts: readonly (readonly [Name, unknown])[]): Container {
  const type = typeName(like);
  if (type === 'Object') return Object.fromEntries(parts);
  const items = parts.map(([, part]) => part);
  return type === 'Map' ? new Map(parts) : type === 'Set' ? new Set(items) : items;
}

/** Returns a value with other parts at some paths. It shares the rest with the original. */
export function withParts(
  value: unknown,
  changes: readonly (readonly [Path, unknown])[],
  depth = 0,
): unknown {
  const whole = changes.find(([path]) => path.length === depth);
  if (whole !== undefined) return whole[1];
  if (changes.length === 0 || !isContainer(value)) return value;
  const parts = new Map(partsOf(value));
  for (const [name, below] of groupsOf(changes, ([path]) => path[depth]!))
    parts.set(name, withParts(parts.get(name), below, depth + 1));
  return containerOf(value, [...parts]);
}

/** Returns a value in which `change` has replaced each object that holds some of `fields`. */
export function withObjects<Field extends { readonly path: Path }>(
  value: unknown,
  fields: readonly Field[],
  change: (object: Readonly<Record<string, unknown>>, own: Field[]) => object,
  depth = 0,
): unknown {
  const own = fields.filter(({ path }) => path.length === depth + 1);
  const below = groupsOf(
    fields.filter(({ path }) => path.length > depth + 1),
    ({ path }) => path[depth]!,
  );
  const changed = withParts(
    value,
    Array.from(below, ([name, some]) => [[name], withObjects(partOf(value, name), some, change, depth + 1)]),
  );
  return own.length > 0 && isPlain(changed) ? change(changed, own) : changed;
}

export const withoutFields = (value: unknown, fields: readonly { readonly path: Path }[]): unknown =>
  withObjects(value, fields, (object, own) => {
    const names = new Set(own.map(({ path }) => path.at(-1)));
    return Object.fromEntries(Object.entries(object).filter(([name]) => !names.has(name)));
  });

export function groupsOf<Item, Key>(
  items: readonly Item[],
  keyOfItem: (item: Item) => Key,
): Map<Key, Item[]> {
  const groups = new Map<Key, Item[]>();
  for (const item of items) {
    const key = keyOfItem(item);
    if (groups.get(key)?.push(item) === undefined) groups.set(key, [item]);
  }
  return groups;
}

/** JSON omits an undefined field, which then reads as undefined again. */
export const fieldsOf = (value: object): [string, unknown][] =>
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

/** Compares `found` with the passes before and after it. Stamps and random values differ between those. */
export function agrees(found: unknown, first: unknown, last: unknown): boolean {
  if (!isAlike(first, last)) return !isSame(first, last) || isSame(found, first);
  if (!isAlike(found, first)) return false;
  const names = new Set([found, first].flatMap((one) => partsOf(one as object).map(([name]) => name)));
  return [...names].every((name) => agrees(partOf(found, name), partOf(first, name), partOf(last, name)));
}

/** Values that are the same have the same digest. It ends above any cycle in a caller's value. */
export function digestOf(value: unknown, levels = 4): string {
  if (!isContainer(value) || levels === 0)
    return typeName(value) === 'Date'
      ? String(Number(value))
      : typeof value === 'object' || typeof value === 'function'
        ? ''
        : String(value);
  return partsOf(value)
    .filter(([, part]) => part !== undefined)
    .map(([name, part]) => `${name}:${digestOf(part, levels - 1)}`)
    .sort()
    .join();
}

/** Groups the positions of items, the first one last. */
export function positionsBy(items: readonly unknown[], keysOf: (item: unknown, at: number) => string[]) {
  const positions = new Map<string, number[]>();
  for (let at = items.length - 1; at >= 0; at--)
    for (const key of keysOf(items[at], at))
      if (positions.get(key)?.push(at) === undefined) positions.set(key, [at]);
  return positions;
}

/** Lists the `patternOf` every part, undefined ones too. */
export function patternsWithin(value: unknown, path: Path = []): string[] {
  const parts = isContainer(value) && path.length < MAX_LEVELS ? partsOf(value) : [];
  return [patternOf(path), ...parts.flatMap(([name, part]) => patternsWithin(part, [...path, name]))];
}
