/**
 * Gives typed JSON the types that programs expect. `edited` keeps those that the old value has. This file
 * adds those of the parts that were null or missing, which it takes from the other items and values.
 *
 * Invariants:
 * - A value that gains no type is stored as `edited` returns it.
 * - An integer beyond the safe ones is stored only as a bigint, or in a field that already holds such
 *   integers. Programs read it as a `JSON.rawJSON`, which fails where they expect a number.
 */
import { type Edit, edited, itemsOf, parsed, plainView, wrapperBytes } from '../../client/plain_view.ts';
import { isPlain, isWrapped, pathText, richTypeOf, wrapped } from '../../client/stored_value.ts';
import { isLargeInteger } from '../../foundation/encoding/json_numbers.ts';
import { shortened } from '../../foundation/errors.ts';

/** Returns a few similar stored values that contain the text. Unless thorough, it may stop looking early. */
export type Sampler = (text: string, isThorough: boolean) => Promise<readonly Uint8Array[]>;

/** Stands for every item of a list. A list within a list is a pair or a row, whose positions have types. */
const EACH = '*';
type Path = readonly (typeof EACH | number | { readonly name: string })[];

/** The start of an object, an array, or a number. */
const MAY_HAVE_PARTS = /^\s*(?:[{[]|-?\d[-+.\deE]*\s*$|$)/;
const MAX_SEARCHES = 20;
/** Such text is worth a search through all values, also if it is no valid date. */
const LIKE_A_DATE = /^\d+[-./]\d+[-./]\d/;
const AS_TYPED = 'To store it as it is, use "kvorum put"';

const fieldOf = (value: unknown, name: string): unknown =>
  isPlain(value) && Object.hasOwn(value, name) ? value[name] : undefined;
const isLarge = (value: unknown): value is { readonly rawJSON: string } =>
  JSON.isRawJSON(value) && isLargeInteger(value.rawJSON);
const textOf = (path: Path): string =>
  pathText(path.map((step) => (typeof step === 'object' ? step.name : step)));

function valueIn(stored: Uint8Array): unknown {
  const { value, damage } = plainView(stored);
  // A browser without Temporal must not take such a field for text.
  if (damage?.code === 'UNSUPPORTED') throw damage;
  return value ?? parsed(stored);
}

/** Returns the parts of the values at a path, except null. */
const partsAt = (values: readonly unknown[], path: Path): readonly unknown[] =>
  path
    .reduce<readonly unknown[]>(
      (parts, step) =>
        parts.flatMap((part) => {
          if (typeof step === 'object') return [fieldOf(part, step.name)];
          return step === EACH ? itemsOf(part) : [itemsOf(part)[step]];
        }),
      values,
    )
    .filter((part) => part !== null && part !== undefined);

type Change = (part: unknown, path: Path, isNew: boolean) => unknown;

/** Applies `change` to each leaf and array that has no type yet, from the inside out. */
function mapParts(value: unknown, old: unknown, path: Path, change: Change): unknown {
  if (isPlain(value))
    return Object.fromEntries(
      Object.entries(value).map(([name, field]) => [
        name,
        mapParts(field, fieldOf(old, name), [...path, { name }], change),
      ]),
    );
  const [type, olds] = [richTypeOf(value), itemsOf(old)];
  const isRow = path.length > 0 && typeof path.at(-1) !== 'object';
  const items = itemsOf(value).map((item, at) =>
    mapParts(item, olds[at], [...path, isRow ? at : EACH], change),
  );
  if (type !== undefined) return items.length > 0 ? (type.read(items) ?? value) : value;
  if (value === null) return value;
  return change(Array.isArray(value) ? items : value, path, old === null || old === undefined);
}

/** Returns how the field begins in a stored value where it may have a type: as text, or as an array. */
function startOf(part: unknown, path: Path): string | undefined {
  const at = path.findLastIndex((step) => typeof step === 'object');
  const field = path[at];
  if (typeof field !== 'object' || typeof part === 'boolean') return undefined;
  return `${JSON.stringify(field.name)}:${'['.repeat(path.length - 1 - at)}${Array.isArray(part) ? '[' : '"'}`;
}

async function modelsFor(value: unknown, old: unknown, sample: Sampler): Promise<unknown[]> {
  const [dates, others] = [new Set<string>(), new Set<string>()];
  mapParts(value, old, [], (part, path, isNew) => {
    const start = isNew ? startOf(part, path) : undefined;
    if (start !== undefined) (typeof part === 'string' && LIKE_A_DATE.test(part) ? dates : others).add(start);
    return part;
  });
  const starts = [...new Set([...dates, ...others])].slice(0, MAX_SEARCHES);
  const samples = await Promise.all(starts.map((start) => sample(start, dates.has(start))));
  return [old, ...samples.flat().map(valueIn)];
}

/**
 * Applies what a person wrote to a stored value, or to none.
 * @throws Error that names the field, if programs would read it as another type than they expect
 */
export async function typedEdit(
  stored: Uint8Array | undefined,
  written: Uint8Array,
  sample: Sampler,
): Promise<Edit> {
  const edit = edited(stored, written);
  // Megabytes of other text are not worth decoding.
  const json = MAY_HAVE_PARTS.test(String.fromCharCode(...written.subarray(0, 64)))
    ? parsed(written)
    : undefined;
  if (json === undefined) return edit;
  const old = stored && valueIn(stored);
  // A pasted wrapper brings its own types, and digits alone are text unless they replace a number.
  if (isWrapped(json) || (isLarge(json) && typeof old !== 'number')) return edit;
  const value = edit.bytes === written ? json : valueIn(edit.bytes);
  const models = await modelsFor(value, old, sample);
  const known = new Map<string, ReturnType<typeof kindsAt>>();
  let hasGained = false;
  const typed = mapParts(value, old, [], (part, path, isNew) => {
    if (!isNew && !isLarge(part)) return part;
    const id = JSON.stringify(path);
    const { type, isOnlyType, hasLarge } = known.get(id) ?? known.set(id, kindsAt(models, path)).get(id)!;
    const read = isNew ? type?.read(part) : undefined;
    hasGained ||= richTypeOf(read) !== undefined;
    if (read !== undefined) return read;
    if (isNew && type !== undefined && isOnlyType)
      throw new Error(`${textOf(path)} is a ${type.name} elsewhere, and must be ${type.form}. ${AS_TYPED}.`);
    if (isLarge(part) && !hasLarge)
      throw new Error(
        `${textOf(path)} is ${shortened(part.rawJSON, 100)}, which is too large for a number of JavaScript: ` +
          `keep it within ±${Number.MAX_SAFE_INTEGER}, or write it in quotes. ${AS_TYPED}.`,
      );
    return part;
  });
  return hasGained ? { ...edit, bytes: wrapperBytes(wrapped(typed), stored, written) } : edit;
}

function kindsAt(models: readonly unknown[], path: Path) {
  const parts = partsAt(models, path);
  const types = parts.map(richTypeOf);
  const type = types.find((one) => one !== undefined);
  return { type, isOnlyType: types.every((one) => one === type), hasLarge: parts.some(isLarge) };
}
