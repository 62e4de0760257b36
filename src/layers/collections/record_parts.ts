/** Addresses, compares and replaces the parts of a record: its fields, items and entries. */
import { typeName } from '../../client/codecs.ts';
import { isPlain } from '../../client/rich_codec.ts';
import { richTypeOf } from '../../client/stored_value.ts';
import { isObject } from '../../foundation/is_object.ts';
import { fieldOf } from './indexes.ts';

/** The names of fields, and the positions of items. */
export type Path = readonly (string | number)[];
export interface Part {
  readonly path: Path;
  readonly value: unknown;
}

export const isList = (value: unknown): value is Iterable<unknown> =>
  Array.isArray(value) || typeName(value) === 'Set';

export const isContainer = (value: unknown): value is object =>
  isPlain(value) || isList(value) || typeName(value) === 'Map';

/** Returns the fields, items or entries of a container, and none for any other value. */
export function partsOf(value: unknown): Map<Path[number], unknown> {
  if (isPlain(value)) return new Map(Object.entries(value));
  if (isList(value)) return new Map([...value].entries());
  return new Map(typeName(value) === 'Map' ? (value as Map<string, unknown>) : []);
}

/** Lists a value and its parts at any depth. REQUIRES: it has no cycle. */
export const partsWithin = (value: unknown, path: Path = []): Part[] => [
  { path, value },
  ...[...partsOf(value)].flatMap(([name, part]) => partsWithin(part, [...path, name])),
];

/** Names a place in a record. All items of a list have the same place. */
export const placeOf = ({ path }: Pick<Part, 'path'>): string =>
  path.map((name) => (typeof name === 'number' ? '\0' : `\0.${String(name)}`)).join('');

/** Returns a copy of a value with other parts at some paths. It shares the rest with the original. */
export function withParts(value: unknown, changes: readonly Part[], depth = 0): unknown {
  if (changes[0]?.path.length === depth) return changes[0].value;
  const parts = partsOf(value);
  for (const [name, below] of groupsOf(changes, ({ path }) => path[depth]!))
    parts.set(name, withParts(parts.get(name), below, depth + 1));
  if (isPlain(value)) return Object.fromEntries(parts);
  return Array.isArray(value) ? [...parts.values()] : isList(value) ? new Set(parts.values()) : parts;
}

export function groupsOf<Item, Key>(items: readonly Item[], keyOf: (item: Item) => Key): Map<Key, Item[]> {
  const groups = new Map<Key, Item[]>();
  for (const item of items) {
    const key = keyOf(item);
    if (groups.get(key)?.push(item) === undefined) groups.set(key, [item]);
  }
  return groups;
}

/** JSON omits an undefined field, which then reads as undefined again. */
const fieldsOf = (value: object): [string, unknown][] =>
  Object.entries(value).filter(([, field]) => field !== undefined);

/** The stored text of an object without parts, such as a URL. Undefined for any other value. */
function leafTextOf(value: unknown): string | undefined {
  if (typeof value !== 'object' || isContainer(value)) return undefined;
  return JSON.stringify(JSON.isRawJSON(value) ? value : richTypeOf(value)?.write(value as never));
}

/** Whether two values are stored alike, in any order of fields. */
export function isSame(a: unknown, b: unknown): boolean {
  if (a === b || Object.is(a, b)) return true;
  const type = typeName(a);
  if (type !== typeName(b)) return false;
  if (type === 'Date') return Object.is(Number(a), Number(b));
  if (type === 'Map' || type === 'Set')
    return isSame([...(a as Iterable<unknown>)], [...(b as Iterable<unknown>)]);
  if (Array.isArray(a) && Array.isArray(b))
    return a.length === b.length && a.every((item, at) => isSame(item, b[at]));
  if (!isPlain(a) || !isPlain(b)) {
    const text = leafTextOf(a);
    return text !== undefined && text === leafTextOf(b);
  }
  const fields = fieldsOf(a);
  return fields.length === fieldsOf(b).length && fields.every(([name, it]) => isSame(it, fieldOf(b, name)));
}

/** Values that are the same have the same digest. It ends above any cycle in a caller's value. */
export function digestOf(value: unknown, levels = 4): string {
  if (typeName(value) === 'Date') return `@${Number(value)}`;
  const text = leafTextOf(value);
  if (text !== undefined) return text;
  if (!isObject(value) && !Array.isArray(value)) return `${typeof value} ${String(value)}`;
  return [...(levels > 0 ? partsOf(value) : [])]
    .filter(([, part]) => part !== undefined)
    .map(([name, part]) => `${digestOf(name, 0)}:${digestOf(part, levels - 1)}`)
    .sort()
    .join();
}

/** Returns a test of whether one of `parts` has a part's value, and its key: by default, its name. */
export function matcherOf(
  parts: readonly Part[],
  keyOf = ({ path }: Part): string => placeOf({ path: path.slice(-1) }),
): (part: Part) => boolean {
  const markOf = (part: Part): string => `${keyOf(part)}=${digestOf(part.value)}`;
  const groups = groupsOf(parts, markOf);
  return (part) => groups.get(markOf(part))?.some(({ value }) => isSame(value, part.value)) ?? false;
}

/** Returns a test of whether one of `parts` has a part's place. */
export function atPlacesOf(parts: readonly Part[]): (part: Part) => boolean {
  const places = new Set(parts.map(placeOf));
  return (part) => places.has(placeOf(part));
}
