/**
 * Handles "lost" inputs: fields that a schema reads but does not store, such as the old name of a renamed
 * field. What the schema once derived from them cannot be derived again from the stored record.
 *
 * Suppose that a schema turns `{ price: 10, discount: 3 }` into `{ price: 10, total: 7 }`, and the discount
 * is optional. Another pass over that record gives the total 10. So an update of an unrelated field must keep
 * the stored 7, and an update of `price` must be refused, because the right total is unknown.
 *
 * To find the cells that depend on a lost input, this file runs the schema with sample values in its place.
 */
import { originsOf } from '../item_origins.ts';
import {
  isList,
  isSame,
  itemsOf,
  keyOf,
  type Path,
  partAt,
  pathsTo,
  patternOf,
  patternsWithin,
  withParts,
} from '../record_parts.ts';
import { outputOf, type Run, refusedIn, tryRun } from '../schema_runs.ts';
import { strippedFields } from '../stripped_fields.ts';
import { type Case, isUntouched, passOver, type Verdict } from './case.ts';
import { type Cell, fits } from './cells.ts';
import { fieldsRead } from './fields_read.ts';
import type { BareLists } from './lists.ts';
import { isAffected } from './stamps.ts';
import { columnsOf } from './values.ts';

const MAX_OWN_SAMPLES = 8;
const SAMPLES = [
  3,
  0.5,
  70_000,
  true,
  false,
  'sample',
  'Sample-1@example.com',
  '2001-02-03T04:05:06Z',
  [3],
  ['a'],
];

/**
 * Returns the paths of the "lost inputs" of `value`: fields that the schema reads but leaves out of its
 * output, such as a `discount` that only goes into a total. A stored record lacks them, but it may also lack
 * ordinary optional fields. To tell the two apart, this sets each missing field to undefined and runs the
 * schema. An optional field then appears in the output, and a lost input does not.
 */
export async function lostInputs(run: Run, value: unknown, read: ReadonlyMap<string, Path>): Promise<Path[]> {
  const absent = [...read.values()].filter((path) => partAt(value, path) === undefined);
  if (absent.length === 0) return [];
  const output = outputOf(
    await tryRun(
      run,
      withParts(
        value,
        absent.map((path) => [path, undefined]),
      ),
    ),
  );
  const returned = new Set(patternsWithin(output));
  return absent.filter((path) => !returned.has(patternOf(path)));
}

/**
 * Made-up values for the fields that a schema reads but does not store, such as 3 for a `discount`. Running
 * the schema with them shows which stored fields depend on those inputs. The key is a field's path without
 * list positions. A field has no entry if the schema rejects every value that was tried for it.
 */
type Filling = ReadonlyMap<string, unknown>;

const filled = (value: unknown, lost: readonly Path[], filling: Filling): unknown =>
  withParts(
    value,
    lost.flatMap((path) =>
      filling.has(patternOf(path)) ? [[path, filling.get(patternOf(path))] as const] : [],
    ),
  );

/**
 * Returns several sets of sample values that the schema accepts for `lost`, the fields that it reads but does
 * not store.
 * @param own Stored values, which are tried as samples too. If a field was only renamed, its stored value is
 *   a valid sample for its old name.
 */
async function fillingsOf(
  run: Run,
  value: unknown,
  lost: readonly Path[],
  own: readonly unknown[],
): Promise<Filling[]> {
  const fitting = new Map<string, unknown[]>();
  const examples = new Map(lost.map((path) => [patternOf(path), `${keyOf(path)}\0`]));
  for (const sample of [...SAMPLES, ...own]) {
    // Stop at the next string sample once the schema has accepted a sample for every field. The schema may
    // hash a string as a password, which is slow.
    if (typeof sample === 'string' && fitting.size === examples.size) break;
    const result = await tryRun(
      run,
      withParts(
        value,
        lost.map((path) => [path, sample]),
      ),
    );
    const refused = [...refusedIn(result)].map((key) => `${key}\0`);
    for (const [pattern, key] of examples)
      if (!refused.some((one) => one.startsWith(key) || key.startsWith(one)))
        fitting.set(pattern, [...(fitting.get(pattern) ?? []), sample]);
  }
  const length = [...fitting.values()].reduce((most, samples) => Math.max(most, samples.length), 0);
  return Array.from(
    { length },
    (_, at) => new Map([...fitting].map(([pattern, all]) => [pattern, all[at % all.length]])),
  );
}

/**
 * Whether the schema can run on a stored list again without changing a value that came from an input that is
 * not stored. For example, an item's `total` came from a `discount` that the schema has dropped. If another
 * run changes that `total`, the result is false.
 * @param again The schema's output for the stored list, without the fields that the schema strips.
 * @param tried The schema's outputs for the new list, with made-up values for the inputs that are not stored.
 *   A value that varies with those depends on such an input.
 */
function keepsDependentValues({ stored, output }: Cell, again: unknown, tried: readonly unknown[]): boolean {
  if (!isList(again) || tried.some((list) => itemsOf(list).length !== itemsOf(output).length)) return false;
  const [plain, others] = [columnsOf(output), tried.map(columnsOf)];
  const [old, items] = [itemsOf(stored), itemsOf(again)];
  return originsOf(items, old, true).every((from, at) => {
    if (from === undefined) return false;
    const after = columnsOf([items[at]]);
    return [...columnsOf([old[from]])].every(
      ([pattern, column]) =>
        isSame(column, after.get(pattern)) ||
        others.every((one) => isSame(one.get(pattern), plain.get(pattern))),
    );
  });
}

/**
 * Decides what to store in the parts of a record that the schema computes from an input that it does not
 * store, such as a `total` from a `discount`. The real discount is gone, so this runs the schema with made-up
 * ones. If the update affects the total under none of them, the stored total is kept. If it does, the right
 * total is unknown, and the write is refused.
 */
export async function verdictsOnLostInputs(
  given: Case,
  disturbed: readonly Cell[],
  read: ReadonlyMap<string, Path>,
  bare: BareLists,
): Promise<Map<Cell, Verdict>> {
  const { root, run, isBlind } = given;
  const verdicts = new Map<Cell, Verdict>();
  const old = new Set(
    [...given.branches, ...given.leaves.filter(({ stored }) => isList(stored))].map(({ path }) =>
      keyOf(path),
    ),
  );
  const lists = new Set(disturbed.filter(({ stored }) => isList(stored)).map(({ path }) => keyOf(path)));
  const isOld = (path: Path): boolean =>
    old.has(keyOf(path.slice(0, -1))) || pathsTo(path).some((one) => lists.has(keyOf(one)));
  const lost = (await lostInputs(run, root.input, read)).filter(isOld);
  if (lost.length === 0) return verdicts;
  const own = new Map(disturbed.map(({ path, stored }) => [patternOf(path), stored]));
  const fillings = await fillingsOf(run, root.input, lost, [...own.values()].slice(0, MAX_OWN_SAMPLES));
  const lostInStored = isBlind
    ? []
    : await lostInputs(run, root.stored, await fieldsRead(given.schema, root.stored));
  const trials: Record<'output' | 'again' | 'later', unknown>[] = [];
  for (const filling of fillings) {
    const input = filled(root.input, lost, filling);
    const output = await passOver(given, input);
    const again = isBlind ? undefined : await passOver(given, filled(root.stored, lostInStored, filling));
    if (output !== undefined) trials.push({ output, again, later: await passOver(given, input) });
  }
  const last = await passOver(given, root.input);
  const isValidInput = !(await tryRun(given.whole, root.input)).issues;
  const isComplete = trials.length > 0 && lost.every((path) => fillings[0]!.has(patternOf(path)));
  for (const cell of disturbed) {
    const { path, storedPath, output } = cell;
    const mayDepend = !isComplete && output !== undefined && !read.has(keyOf(path));
    const isSteady = (found: unknown): boolean =>
      fits(found, output, partAt(last, path)) && strippedFields(found, output).length === 0;
    if (!mayDepend && trials.every((trial) => isSteady(partAt(trial.output, path)))) continue;
    const tried = trials.map((trial) => partAt(trial.output, path));
    if (isComplete && keepsDependentValues(cell, bare.get(cell)?.after, tried)) continue;
    // The update's function has left this part out and returned a valid input of the schema, as for a put. So
    // nothing stored has to be preserved here, and the schema derives the part anew.
    if (cell.input === undefined && isValidInput) continue;
    const isIndependent = (trial: (typeof trials)[number]): boolean =>
      fits(partAt(trial.again, storedPath!), partAt(trial.output, path), partAt(trial.later, path));
    const isProven = !isBlind && trials.every(isIndependent) && (isComplete || !Number.isNaN(output));
    verdicts.set(cell, isUntouched(cell) && !isAffected(cell) && isProven ? 'keep' : 'refuse');
  }
  return verdicts;
}
