/** Finds what a new value of a record shares with the stored one. */
import { typeName } from '../../client/codecs.ts';
import { isPlain } from '../../client/rich_codec.ts';
import { fieldOf } from './indexes.ts';

/** The name of a field, or the position of an item. */
export type Name = string | number;
type Container = Readonly<Record<string, unknown>> | readonly unknown[];

export const isContainer = (value: unknown): value is Container => Array.isArray(value) || isPlain(value);
export const partsOf = (value: Container): [Name, unknown][] =>
  Array.isArray(value) ? [...value.entries()] : Object.entries(value);
/** Returns a container of the same kind as `like`. */
export const containerOf = (like: Container, parts: readonly (readonly [Name, unknown])[]): Container =>
  Array.isArray(like) ? parts.map(([, part]) => part) : Object.fromEntries(parts);

/** The type of a value, with that of a set's or a map's first item. */
export function typeOf(value: unknown): string {
  const type = typeName(value);
  if (type !== 'Set' && type !== 'Map') return type;
  const [first] = (value as ReadonlySet<unknown>).values();
  return `${type} of ${typeOf(first)}`;
}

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
  return fieldsOf(value)
    .map(([name, part]) => `${name}:${digestOf(part, levels - 1)}`)
    .sort()
    .join();
}

/**
 * Tells for each part of `input` the name of the stored part that it comes from, or undefined for a new item.
 * An item comes from an equal one, which may have moved, or else from its own position. Returns undefined
 * unless both values are objects or both are arrays.
 */
export function sourcesOf(input: unknown, stored: unknown): ((name: Name) => Name | undefined) | undefined {
  if (isPlain(input) && isPlain(stored)) return (name) => name;
  if (!Array.isArray(input) || !Array.isArray(stored)) return undefined;
  const inPlace = input.map((item, at) => (isSame(item, stored[at]) ? at : undefined));
  const free = new Map<string, number[]>();
  for (let at = stored.length - 1; at >= 0; at--) {
    if (inPlace[at] !== undefined) continue;
    const digest = digestOf(stored[at]);
    if (free.get(digest)?.push(at) === undefined) free.set(digest, [at]);
  }
  const sources = input.map((item, at) => {
    const alike = inPlace[at] === undefined ? free.get(digestOf(item)) : undefined;
    const found = alike?.findLastIndex((from) => isSame(item, stored[from])) ?? -1;
    return found < 0 ? inPlace[at] : alike!.splice(found, 1)[0];
  });
  const taken = new Set(sources);
  return (at) => sources[Number(at)] ?? (taken.has(Number(at)) ? undefined : at);
}
