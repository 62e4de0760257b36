/** Finds the stored part that each part of a record's new value comes from. */
import { typeName } from '../../../client/codecs.ts';
import { isPlain } from '../../../client/rich_codec.ts';
import { digestOf, fieldsOf, isContainer, isSame, listOf, type Name, positionsBy } from '../record_parts.ts';

/** An edited item is compared with this many stored ones that share a field's value. */
const MAX_CANDIDATES = 16;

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
