/**
 * Keeps the fields that another release of the application has stored, and that this one's schema strips.
 *
 * Invariant: a field is put back only if the function left it alone, and the schema neither checks nor
 * returns it in the stored record. So the fields of a union's former variant still go.
 */
import { isPlain } from '../../client/rich_codec.ts';
import { originsOf } from './item_origins.ts';
import {
  digestOf,
  fieldsOf,
  groupsOf,
  isAlike,
  isContainer,
  isList,
  isSame,
  keyOf,
  type Path,
  partAt,
  partOf,
  partsOf,
  patternOf,
  patternsWithin,
  withParts,
} from './record_parts.ts';
import {
  fieldsRead,
  outputOf,
  pathOf,
  type Result,
  type Run,
  tryRun,
  uncheckedAmong,
  validate,
} from './schema_runs.ts';
import type { StandardSchema } from './types.ts';

interface Field {
  readonly path: Path;
  readonly value: unknown;
}
interface Stripped extends Field {
  /** Where it belongs in the output. Undefined if its item cannot be followed there. */
  readonly outputPath: Path | undefined;
}

const UNPLACED = 'is unknown to the schema, which changes the list too much to keep it: add it to the schema';

/** Lists the fields of `input` that `output` lacks. Those of an item that was filtered out do not count. */
export function strippedFields(
  input: unknown,
  output: unknown,
  path: Path = [],
  outputPath: Path = [],
): Stripped[] {
  if (input === output || !isAlike(input, output)) return [];
  if (!isList(input))
    return partsOf(input).flatMap(([name, value]) => {
      const field = { value, path: [...path, name], outputPath: [...outputPath, name] };
      const isStripped = value !== undefined && isPlain(output) && !Object.hasOwn(output, name);
      return isStripped ? field : strippedFields(value, partOf(output, name), field.path, field.outputPath);
    });
  const [given, made] = [[...input], [...(output as Iterable<unknown>)]];
  if (!given.some(isContainer) || isSame(given, made)) return [];
  const origins = originsOf(made, given);
  const followed = origins.flatMap((from, at) =>
    from === undefined ? [] : strippedFields(given[from], made[at], [...path, from], [...outputPath, at]),
  );
  const [taken, stranger] = [new Set(origins), made[origins.indexOf(undefined)]];
  const lost = given.flatMap((item, at) =>
    taken.has(at) ? [] : strippedFields(item, stranger, [...path, at]),
  );
  return [...followed, ...lost.map((field) => ({ ...field, outputPath: undefined }))];
}

function fieldsWithin(value: unknown, path: Path = []): Field[] {
  if (!isContainer(value)) return [];
  const own: Field[] = isPlain(value)
    ? fieldsOf(value).map(([name, field]) => ({ path: [...path, name], value: field }))
    : [];
  return own.concat(partsOf(value).flatMap(([name, part]) => fieldsWithin(part, [...path, name])));
}

/** Returns those of `fields` that one of `others` equals, in any item of the same list. */
function sharedWith<Own extends Field>(fields: readonly Own[], others: readonly Field[]): Own[] {
  const patterns = new Set(others.map(({ path }) => patternOf(path)));
  const markOf = ({ path, value }: Field): string => `${patternOf(path)}=${digestOf(value)}`;
  const byMark = groupsOf(others, markOf);
  return fields.filter(
    (field) =>
      patterns.has(patternOf(field.path)) &&
      byMark.get(markOf(field))?.some(({ value }) => isSame(value, field.value)),
  );
}

/**
 * Returns `output` with the unknown fields of `stored`.
 * @param run Has made `output` of `input`.
 */
export async function withUnknownFields(
  schema: StandardSchema,
  run: Run,
  { stored, input, output }: Readonly<Record<'stored' | 'input' | 'output', unknown>>,
): Promise<Result> {
  const stripped = strippedFields(input, output);
  const candidates = stripped.length === 0 ? [] : sharedWith(fieldsWithin(stored), stripped);
  if (candidates.length === 0) return { value: output };
  const whole: Run = (value) => validate(schema, value);
  const result = await tryRun(whole, stored);
  const named = result.issues && (await fieldsRead(whole, stored, true));
  const unread = named
    ? candidates.filter(({ path }) => !named.has(keyOf(path)))
    : await uncheckedAmong(whole, stored, candidates);
  // The function may have corrected what the schema refuses in the stored record.
  const mended = withParts(
    stored,
    (result.issues ?? []).map(pathOf).map((path) => [path, partAt(input, path)]),
  );
  const again = outputOf(result.issues ? await tryRun(run, mended) : result);
  const returned = new Set(patternsWithin(again));
  const gone = new Set(sharedWith(unread, strippedFields(mended, again)));
  const unknown = sharedWith(
    stripped,
    unread.filter((field) => gone.has(field) || !returned.has(patternOf(field.path))),
  );

  const kept = result.issues ? await uncheckedAmong(run, input, unknown) : unknown;
  const unplaced = kept.filter(({ outputPath }) => outputPath === undefined);
  if (unplaced.length > 0) return { issues: unplaced.map(({ path }) => ({ path, message: UNPLACED })) };
  return {
    value: withParts(
      output,
      kept.map(({ outputPath, value }) => [outputPath!, value]),
    ),
  };
}
