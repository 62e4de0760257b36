/**
 * Finds the changes of an update that the schema would silently replace by a fallback, so that verdicts.ts
 * can refuse the write.
 *
 * Take the field `z.string().transform((text) => new Date(text)).catch(null)`, which accepts text and stores
 * a `Date`. The update's function sees a `Date`, and so sets another `Date`. That is no valid input, so the
 * schema would store null, and report no error.
 */
import { typeName } from '../../../client/codecs.ts';
import { groupsOf, isAlike, isSame, keyOf, type Path, partOf, partsOf } from '../record_parts.ts';
import { uncheckedAmong } from '../schema_runs.ts';
import type { Case } from './case.ts';
import { fieldsRead } from './fields_read.ts';
import { sourcesOf } from './sources.ts';

/**
 * Returns the paths at which an update has set a value that the schema would silently replace by a fallback,
 * as zod's `catch` does. For example, the update sets a `Date` in a field that stores a `Date` but accepts
 * only text.
 *
 * A changed value is suspect if it has the type of the stored value, and either is a `Date` or gives the same
 * output as the stored value does. A suspect is returned if the schema accepts even an invalid value at its
 * path, which is the sign of a fallback.
 */
export async function changesLostToFallbacks({
  root,
  run,
  schema,
  wholeAgain,
  isBlind,
}: Case): Promise<Path[]> {
  const suspectsIn = (path: Path, ...[stored, input, again, output]: unknown[]): { path: Path }[] => {
    if (typeName(input) !== typeName(stored) || isSame(input, stored) || isSame(input, output)) return [];
    const isUnmoved = typeof input !== 'string' && isSame(output, again) && !isSame(again, stored);
    const own = isUnmoved || typeName(input) === 'Date' ? [{ path }] : [];
    if (!isAlike(input, output)) return own;
    const sourceOf = sourcesOf(input, stored)!;
    const inner = partsOf(input).flatMap(([name, part]) => {
      const from = sourceOf(name);
      if (from === undefined) return [];
      return suspectsIn(
        [...path, name],
        partOf(stored, from),
        part,
        partOf(again, from),
        partOf(output, name),
      );
    });
    return [...own, ...inner];
  };
  const suspects = suspectsIn(
    [],
    root.stored,
    root.input,
    wholeAgain ?? (isBlind ? root.stored : root.again),
    root.output,
  );
  if (suspects.length === 0) return [];
  const read = await fieldsRead(schema, root.input);
  const named = suspects.filter(({ path }) => path.length === 0 || read.has(keyOf(path)));
  const levels = [...groupsOf(named, ({ path }) => path.length).values()];
  const found = await Promise.all(levels.map((level) => uncheckedAmong(run, root.input, level)));
  return found.flat().map(({ path }) => path);
}
