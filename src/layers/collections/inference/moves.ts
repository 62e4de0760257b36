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
 * Lists the objects within `value` that have a field whose value the schema has changed in `output`. It
 * ignores a change of only letter case, outer spaces or type ('5' to 5). A change within a nested object
 * lists only that object.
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
 * Returns the paths of the stored objects that an update has moved to another field, where the schema has
 * taken them for new input and transformed them a second time in `result`.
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
