/**
 * Detects a stored object that the update's function has moved to another field, and that the schema has
 * therefore transformed a second time.
 *
 * Suppose that the schema multiplies the `price` of each item in `cart` and `saved` by 100, and the function
 * moves the stored `{ price: 500 }` from `cart` to `saved`. Nothing is stored at the new place, so the item
 * looks like new input, and would get the price 50,000. This file recognizes the item by its content, and
 * inference.ts refuses the write.
 */
import { isPlain } from '../../../client/rich_codec.ts';
import {
  digestOf,
  groupsOf,
  isAlike,
  isSame,
  type Path,
  partOf,
  partsOf,
  patternOf,
} from '../record_parts.ts';
import { isRespelt } from './values.ts';

interface Transformed {
  readonly path: Path;
  readonly value: unknown;
}

/**
 * Lists the objects within `value` in which the schema has changed a field, given the schema's `output`. For
 * example, if `{ item: { price: 5 } }` becomes `{ item: { price: 500 } }`, it lists `item`, but not the
 * object around it. A change of only letter case, outer spaces or type ('5' to 5) does not count.
 */
function transformedIn(value: unknown, output: unknown, path: Path = []): Transformed[] {
  if (value === output || !isAlike(value, output)) return [];
  const parts = partsOf(value).map(([name, part]) => ({ name, part, made: partOf(output, name) }));
  const inner = parts.flatMap(({ name, part, made }) => transformedIn(part, made, [...path, name]));
  const isChanged = parts.some(
    ({ part, made }) => made !== undefined && !isAlike(part, made) && !isRespelt(part, made),
  );
  return isPlain(value) && isChanged ? [{ path, value }, ...inner] : inner;
}

/**
 * Returns the paths of the stored objects that the schema has transformed a second time because an update has
 * moved them to another field. For example, `{ price: 500 }` moves from `cart` to `saved`, looks like new
 * input there, and has the price 50,000 in `result`.
 * @param again The schema's output for `stored`.
 */
export function movedAndRedone(stored: unknown, again: unknown, input: unknown, result: unknown): Path[] {
  const redone = transformedIn(input, result);
  if (redone.length === 0) return [];
  const sensitive = groupsOf(transformedIn(stored, again), ({ value }) => digestOf(value));
  return redone.flatMap(({ path, value }) => {
    const equals = sensitive.get(digestOf(value)) ?? [];
    const hasStayed = equals.some((one) => patternOf(one.path) === patternOf(path));
    return !hasStayed && equals.some((one) => isSame(one.value, value)) ? [path] : [];
  });
}
