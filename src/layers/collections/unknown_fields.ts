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

/** Each costs a pass of the schema. */
const MAX_TRIED_FIELDS = 64;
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
  const origins = isWithin(made, given) ? [...made.keys()] : originsOf(made, given);
  const followed = origins.flatMap((from, at) =>
    from === undefined ? [] : strippedFields(given[from], made[at], [...path, from], [...outputPath, at]),
  );
  const [taken, stranger] = [new Set(origins), made[origins.indexOf(undefined)]];
  const lost = given.flatMap((item, at) =>
    taken.has(at) ? [] : strippedFields(item, stranger, [...path, at]),
  );
  return [...followed, ...lost.map((field) => ({ ...field, outputPath: undefined }))];
}

/** Whether `part` is `whole` without some of its fields. */
function isWithin(part: unknown, whole: unknown): boolean {
  if (part === whole || !isAlike(part, whole)) return isSame(part, whole);
  const parts = partsOf(part);
  if (isList(part) && parts.length !== partsOf(whole as object).length) return false;
  return parts.every(([name, one]) => isWithin(one, partOf(whole, name)));
}

/** @param places Limits the walk to these patterns, because a caller's value may have a cycle. */
function fieldsWithin(value: unknown, places?: ReadonlySet<string>, path: Path = []): Field[] {
  if (!isContainer(value) || places?.has(patternOf(path)) === false) return [];
  const own: Field[] = isPlain(value)
    ? fieldsOf(value).map(([name, field]) => ({ path: [...path, name], value: field }))
    : [];
  return own.concat(partsOf(value).flatMap(([name, part]) => fieldsWithin(part, places, [...path, name])));
}

/** Returns those of `fields` whose name and value one of `others` has. The function may have moved them. */
function sharedWith<Own extends Field>(fields: readonly Own[], others: readonly Field[]): Own[] {
  const names = new Set(others.map(({ path }) => path.at(-1)));
  const markOf = ({ path, value }: Field): string => `${path.at(-1)}=${digestOf(value)}`;
  const byMark = groupsOf(others, markOf);
  return fields.filter(
    (field) =>
      names.has(field.path.at(-1)) &&
      byMark.get(markOf(field))?.some(({ value }) => isSame(value, field.value)),
  );
}

const isInList = ({ path }: Field): boolean => path.some((name) => typeof name === 'number');

/**
 * Removes the fields of items that the schema overwrites, such as their positions, because those would point
 * to the wrong item. Given one value in all items, such a field still comes out with several.
 */
async function withoutOverwritten(run: Run, input: unknown, output: unknown): Promise<unknown> {
  const places = new Set(patternsWithin(output));
  const columnsOf = (value: unknown): Map<string, Field[]> => {
    const plain = fieldsWithin(value, places).filter((field) => isInList(field) && !isContainer(field.value));
    return groupsOf(plain, ({ path }) => patternOf(path));
  };
  const isVaried = (column: readonly Field[] = []): boolean =>
    column.some(({ value }) => !isSame(value, column[0]!.value));
  const made = columnsOf(output);
  const varied = [...columnsOf(input)].filter(([pattern]) => isVaried(made.get(pattern)));
  if (varied.every(([pattern, column]) => isSame(column, made.get(pattern)))) return input;
  let rest = input;
  for (const [pattern, column] of varied.slice(0, MAX_TRIED_FIELDS)) {
    const allSetTo = (value: unknown) => column.map(({ path }) => [path, value] as const);
    const result = await tryRun(run, withParts(input, allSetTo(column[0]!.value)));
    if (isVaried(columnsOf(outputOf(result)).get(pattern))) rest = withParts(rest, allSetTo(undefined));
  }
  return rest;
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
  const unknown = unread.filter((field) => gone.has(field) || !returned.has(patternOf(field.path)));

  const comparable = stripped.some(isInList) ? await withoutOverwritten(run, input, output) : input;
  const passed = sharedWith(comparable === input ? stripped : strippedFields(comparable, output), unknown);
  const kept = await uncheckedAmong(run, input, passed);
  const unplaced = kept.filter(({ outputPath }) => outputPath === undefined);
  if (unplaced.length > 0) return { issues: unplaced.map(({ path }) => ({ path, message: UNPLACED })) };
  return {
    value: withParts(
      output,
      kept.map(({ outputPath, value }) => [outputPath!, value]),
    ),
  };
}
