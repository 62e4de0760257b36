/**
 * Matches the parts of a record's new value with the stored parts that they come from, so that a stored part
 * is recognized after the update's function has moved or edited it.
 *
 * A field of an object is matched by its name, but an item of a list may have moved. If the stored list is
 * `[a, b]` and the function returns `[c, a, b]`, the items at 1 and 2 come from 0 and 1, and `c` is new. Only
 * `c` still needs the schema's transform.
 */
import { typeName } from '../../../client/codecs.ts';
import { isPlain } from '../../../client/rich_codec.ts';
import { digestOf, fieldsOf, isContainer, isSame, listOf, type Name, positionsBy } from '../record_parts.ts';

/**
 * Bounds the search for the stored list item that an edited item comes from: for each of its fields, at most
 * this many stored items with the same value in that field are compared.
 */
const MAX_CANDIDATES = 16;

/**
 * Returns a function that tells which field or item of `old`, the stored value, a field or item of `given`
 * comes from, or undefined for a new item. A field is matched by name. An item is matched with an equal
 * stored item, or else the unmatched one that shares the most field values with it, or else the unmatched one
 * at the same position.
 *
 * Returns undefined unless both values are containers of the same kind.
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
    // Several equal objects may match one stored item, because they are almost surely copies of it. A
    // repeated number or string may well be new input, so each needs a stored item of its own.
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
