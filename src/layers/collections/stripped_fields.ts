/** Lists the fields that a pass of a schema has removed from a record, and where each would belong. */
import { isPlain } from '../../client/rich_codec.ts';
import { type Origins, originsOf } from './item_origins.ts';
import { isAlike, isContainer, isList, isSame, type Path, partOf, partsOf } from './record_parts.ts';

export interface Field {
  readonly path: Path;
  readonly value: unknown;
}
export interface Stripped extends Field {
  /** Undefined if its item cannot be followed to the output. */
  readonly outputPath: Path | undefined;
}
/** A list whose items the schema has changed, moved or removed. */
export interface ChangedList {
  readonly path: Path;
  readonly outputPath: Path;
  readonly given: readonly unknown[];
  readonly made: readonly unknown[];
}

/** The fields of an item that was filtered out do not count. */
export function strippedFields(
  input: unknown,
  output: unknown,
  follow = ({ made, given }: ChangedList): Origins => originsOf(made, given),
): Stripped[] {
  function within(before: unknown, after: unknown, path: Path, outputPath: Path): Stripped[] {
    if (before === after || !isAlike(before, after)) return [];
    if (!isList(before))
      return partsOf(before).flatMap(([name, value]) => {
        const field = { value, path: [...path, name], outputPath: [...outputPath, name] };
        const isStripped = value !== undefined && isPlain(after) && !Object.hasOwn(after, name);
        return isStripped ? field : within(value, partOf(after, name), field.path, field.outputPath);
      });
    const [given, made] = [[...before], [...(after as Iterable<unknown>)]];
    if (!given.some(isContainer) || isSame(given, made)) return [];
    const origins = isWithin(made, given) ? [...made.keys()] : follow({ path, outputPath, given, made });
    const followed = origins.flatMap((from, at) =>
      from === undefined ? [] : within(given[from], made[at], [...path, from], [...outputPath, at]),
    );
    const [taken, stranger] = [new Set(origins), origins.indexOf(undefined)];
    const lost = given.flatMap((item, at) =>
      taken.has(at) ? [] : within(item, made[stranger], [...path, at], [...outputPath, stranger]),
    );
    return [...followed, ...lost.map((field) => ({ ...field, outputPath: undefined }))];
  }
  return within(input, output, [], []);
}

/** Whether `part` is `whole` without some of its fields. */
export function isWithin(part: unknown, whole: unknown): boolean {
  if (part === whole || !isAlike(part, whole)) return isSame(part, whole);
  const parts = partsOf(part);
  if (isList(part) && parts.length !== partsOf(whole as object).length) return false;
  return parts.every(([name, one]) => isWithin(one, partOf(whole, name)));
}
