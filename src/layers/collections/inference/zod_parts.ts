/**
 * Runs a zod 4 schema field by field, so that the unchanged parts of a stored record are "spared": they pass
 * through as they are, without a second validation or transform.
 *
 * Take the field `tags: z.string().transform((text) => text.split(','))`. It stores an array, which is no
 * valid input. An ordinary pass therefore fails when an update leaves `tags` alone, and a failed pass gives
 * no output at all. This file walks zod's definition instead. It lets the unchanged array through, parses the
 * changed fields, and then runs the checks and transforms of the enclosing object on the real values. Schemas
 * of other libraries run whole.
 *
 * A first run, over the stored record itself, learns what the schema does to each stored part: which issues
 * it reports, or that it changes the value. Later runs spare an unchanged part from exactly those effects.
 *
 * Invariant: a part is spared only from what the schema also does to that part of the stored record.
 */
import { typeName } from '../../../client/codecs.ts';
import { isPlain } from '../../../client/rich_codec.ts';
import { fieldOf } from '../indexes.ts';
import {
  containerOf,
  isAlike,
  isContainer,
  isSame,
  keyOf,
  type Name,
  partOf,
  partsOf,
} from '../record_parts.ts';
import { outputOf, type Result, validate } from '../schema_runs.ts';
import type { SchemaIssue, StandardSchema } from '../types.ts';
import { sourcesOf } from './sources.ts';
import { isErased, unitOf } from './values.ts';

/** The internals of a zod 4 schema that zod documents for the authors of libraries. */
interface Zod extends StandardSchema {
  readonly def: {
    readonly type: string;
    readonly shape?: Readonly<Record<string, Zod>>;
    readonly partial?: boolean;
    readonly options?: readonly Zod[];
  } & {
    readonly [Child in 'innerType' | 'in' | 'out' | 'element' | 'keyType' | 'valueType' | 'catchall']?: Zod;
  };
  /** For an enum or a literal, `values` holds the allowed values. */
  readonly _zod: { readonly values?: ReadonlySet<unknown> };
  clone(def: object): Zod;
  optional(): Zod;
  transform(convert: (value: unknown) => unknown): Zod;
}
/** One position in a record: its schema, its new and its stored value, and its path in the stored record. */
type Place = readonly [schema: Zod, input: unknown, stored: unknown, path: string];

const CHANGED = 'changed';
const shells = new WeakMap<Zod, Zod>();
const holders = new WeakMap<Zod, Zod>();

const complaintsOf = ({ issues = [] }: Result & { issues?: readonly SchemaIssue[] | undefined }): string[] =>
  issues.map(({ path, message }) => `${path}: ${message}`);
const cached = (cache: WeakMap<Zod, Zod>, schema: Zod, make: () => Zod): Zod =>
  cache.get(schema) ?? cache.set(schema, make()).get(schema)!;

/**
 * Returns the "shell" of a schema: a copy that keeps the schema's own checks and transform, but accepts any
 * value in its fields or items. The shell of `z.object({ a }).refine(f)` still runs `f`, but not the schema
 * `a`. The caller uses it after it has parsed the fields one by one.
 * @param root The schema of the whole record. Its method `transform` is used to build a schema that accepts
 *   anything, because a nested schema from zod/mini lacks that method.
 */
function shellOf(schema: Zod, root: Zod): Zod {
  return cached(shells, schema, () => {
    const { def } = schema;
    const open = root.transform((value) => value).def.out!.optional();
    const shape = def.shape && Object.fromEntries(Object.keys(def.shape).map((name) => [name, open]));
    const catchall = def.catchall && (def.catchall.def.type === 'never' ? def.catchall : open);
    // A union has no fields of its own, and the caller has already parsed the value with the matching option.
    // So use a schema that accepts anything, and add only the union's own checks.
    if (def.options) return open.clone({ ...open.def, checks: fieldOf(def, 'checks') });
    const first = def.in?.def.type === 'transform' ? { in: open, out: open } : { in: open };
    return schema.clone({
      ...def,
      shape,
      catchall,
      innerType: open,
      element: open,
      valueType: open,
      ...first,
    });
  });
}

/**
 * For `inner.catch(fallback)`, returns `inner`, also if wrappers such as `optional` surround the `catch`.
 * Returns undefined for a schema without a `catch`.
 */
const caughtBy = ({ def }: Zod): Zod | undefined =>
  def.type === 'catch' ? def.innerType : def.innerType && caughtBy(def.innerType);

/**
 * Whether a stored value that the schema rejects as input may be the schema's own earlier output, judging by
 * its type. For example, a schema that turns text into a `Date` rejects a stored `Date`, but has probably
 * produced it.
 * @param isCaught True if the schema is wrapped in a `catch`. If the transform then returns null for the
 *   value, that is taken as a fallback, which does not show the type that the transform normally returns.
 */
async function isOutput({ def }: Zod, part: unknown, isCaught = false): Promise<boolean> {
  if (def.innerType) return isOutput(def.innerType, part, isCaught);
  if (def.out === undefined || part === undefined) return false;
  if (def.out.def.type !== 'transform') return (await validate(def.out, part)).issues === undefined;
  // Run the transform on the stored value, to see which type it returns. If it throws or fails, that type
  // stays unknown, so assume that the value may be its output.
  const result = await validate(def.out, part).catch(() => undefined);
  const made = result && outputOf(result);
  return made === undefined || (isCaught && made === null) || typeName(made) === typeName(part);
}

export const runsInParts = (schema: StandardSchema): boolean =>
  schema['~standard'].vendor === 'zod' && 'def' in schema && 'transform' in schema;

/**
 * Runs a schema on new values of one record. With zod 4, the parts that still equal the stored ones pass
 * through as they are, so that they are neither transformed twice nor rejected as input.
 */
export class StoredParts {
  /**
   * True if the update has changed something inside a stored object or list that `parseStored` has passed
   * through without parsing it. The schema's output for the old content is then unknown, so no comparison can
   * show what the change affects.
   */
  hasBlindSpot = false;
  /**
   * The paths of the stored values that are still in an older form, and that a migration therefore lets the
   * schema convert, such as text that becomes a `Date`.
   */
  readonly converted = new Set<string>();
  readonly #schema: StandardSchema;
  readonly #stored: unknown;
  readonly #isMigration: boolean;
  /**
   * The transforms and validation issues that occur when the schema runs on the stored record itself. `parse`
   * ignores them in the parts that an update leaves unchanged, because the update has not caused them. Each
   * entry is a path, followed by the issue, or by `CHANGED` for a transform.
   */
  readonly #excused = new Set<string>();
  readonly #sparedWhole = new Set<string>();

  /**
   * @param isMigration If true, a stored value skips the schema only if it may be the schema's own output,
   *   like a `Date` in a field that turns text into a `Date`. Any other value is in an older form, which the
   *   migration must convert or reject.
   */
  constructor(schema: StandardSchema, stored: unknown, isMigration: boolean) {
    this.#schema = schema;
    this.#stored = stored;
    this.#isMigration = isMigration;
  }

  /**
   * Runs the schema on the stored record, to learn which transforms and issues `parse` must skip for
   * unchanged parts. REQUIRES: called once, before `parse`.
   */
  parseStored(): Promise<Result> {
    return this.#run(this.#stored, true);
  }

  parse(input: unknown): Promise<Result> {
    return this.#run(input, false);
  }

  #run(input: unknown, learns: boolean): Promise<Result> {
    const schema = this.#schema as Zod;
    return runsInParts(schema)
      ? this.#parse([schema, input, this.#stored, ''], learns)
      : validate(schema, input);
  }

  /**
   * Parses one part of the record, such as a field. If the update has not changed the part, and the schema
   * transforms or rejects it just as in the run on the stored record, this returns the part as it is. So a
   * stored price is not multiplied twice, and a stored `Date` is not rejected for not being text.
   * @param learns True in the run on the stored record, which records those transforms and rejections.
   * @param parse For a missing field, the result to use instead of running the field's schema.
   */
  async #parse(place: Place, learns: boolean, parse?: Promise<Result>): Promise<Result> {
    const [schema, input, stored, path] = place;
    const result = await (parse ?? this.#inParts(place, learns));
    if (!isSame(input, stored)) {
      this.hasBlindSpot ||= this.#sparedWhole.has(path) && isAlike(input, stored);
      return result;
    }
    const isRedone =
      !result.issues && !isContainer(input) && input !== undefined && !isSame(result.value, input);
    const effects = (isRedone ? [CHANGED] : complaintsOf(result)).map((effect) => `${path} ${effect}`);
    if (effects.length === 0) return result;
    if (learns && (!this.#isMigration || (await this.#wasConverted(schema, input, result))))
      for (const effect of effects) this.#excused.add(effect);
    if (!effects.every((effect) => this.#excused.has(effect))) {
      if (isRedone && learns) this.converted.add(path);
      return result;
    }
    if (learns) this.#sparedWhole.add(path);
    return { value: input };
  }

  /**
   * For a migration: whether a stored value has already been through the schema's transform. Such a value
   * must stay as it is, or a price in cents would be multiplied by 100 twice. In doubt, this returns true. It
   * returns false where applying the transform is safe: the transform changes the value's type, as from text
   * to `Date`, or repeating it changes nothing more, as with trimming.
   */
  async #wasConverted(schema: Zod, part: unknown, result: Result): Promise<boolean> {
    if (result.issues)
      return !(isContainer(part) && typeName(part) === containerTypeOf(schema)) && isOutput(schema, part);
    const caught = caughtBy(schema);
    if (caught && (await validate(caught, part)).issues) return isOutput(caught, part, true);
    if (typeName(result.value) !== typeName(part)) return false;
    if (isErased(part, result.value))
      return fieldOf(await validate(schema, unitOf(part)), 'value') !== unitOf(part);
    const twice = await validate(schema, result.value);
    return twice.issues !== undefined || !isSame(twice.value, result.value);
  }

  async #inParts(place: Place, learns: boolean): Promise<Result> {
    const [schema, input, stored] = place;
    const inner =
      isContainer(input) && typeName(input) === typeName(stored) && (await this.#inner(place, learns));
    if (!inner) return validate(schema, input);
    if (inner.issues) return inner;
    // The fields or items are parsed, so run the checks and transform of the object or list itself. They may
    // throw, because an unchanged field has skipped parsing, and may have a type that they do not expect. In
    // that case run the full schema, which reports the field as invalid, or throws again.
    return validate(shellOf(schema, this.#schema as Zod), inner.value).catch(() => validate(schema, input));
  }

  /**
   * Parses a value with the schemas nested in `schema`: those of its fields or items, or the one that it
   * wraps. Returns undefined if `schema` cannot be taken apart, and so must run as a whole.
   */
  async #inner([schema, input, ...source]: Place, learns: boolean): Promise<Result | undefined> {
    const { def } = schema;
    if (def.in?.def.type === 'transform') {
      const prepared = await validate(def.in, input);
      return prepared.issues ? prepared : this.#parse([def.out!, prepared.value, ...source], learns);
    }
    const wrapped = def.options ? await optionOf(schema, input) : (def.in ?? def.innerType);
    if (wrapped !== undefined && def.type !== 'catch')
      return this.#inParts([wrapped, input, ...source], learns);
    if (typeName(input) !== containerTypeOf(schema) || def.type === 'catch') return undefined;
    return this.#parts([schema, input, ...source], learns);
  }

  async #parts([schema, input, stored, path]: Place, learns: boolean): Promise<Result> {
    const { shape = {}, element, valueType, catchall } = schema.def;
    const others = element ?? valueType ?? (catchall?.def.type === 'never' ? undefined : catchall);
    const sourceOf = sourcesOf(input, stored)!;
    const required =
      schema.def.type === 'record' && !schema.def.partial ? schema.def.keyType!._zod.values : [];
    const absent = [...Object.keys(shape), ...Array.from(required ?? [], String)].filter(
      (name) => !Object.hasOwn(input as object, name),
    );
    const parts: [Name, unknown][] = [];
    const issues: SchemaIssue[] = [];
    for (const [name, part] of [...partsOf(input as never), ...absent.map((name) => [name] as const)]) {
      const own = (fieldOf(shape, name) as Zod | undefined) ?? others;
      const from = sourceOf(name);
      const before = from === undefined ? undefined : partOf(stored, from);
      const missing = own && part === undefined && isPlain(input) && schema.def.shape;
      const result: Result = own
        ? await this.#parse(
            [own, part, before, path + keyOf([from ?? 'new'])],
            learns,
            missing ? withoutField(schema, own) : undefined,
          )
        : { value: part };
      if (result.issues)
        for (const one of result.issues) issues.push({ ...one, path: [name, ...(one.path ?? [])] });
      else if (result.value !== undefined || !isPlain(input) || Object.hasOwn(input, name))
        parts.push([name, result.value]);
    }
    return issues.length > 0 ? { issues } : { value: containerOf(input as never, parts) };
  }
}

/** Returns the `typeName` of the container that a schema takes as input, or undefined if it takes none. */
function containerTypeOf({ def }: Zod): string | undefined {
  const inner = def.innerType ?? (def.in?.def.type === 'transform' ? def.out : def.in);
  if (inner) return containerTypeOf(inner);
  if (def.type === 'set' || def.type === 'map') return def.type === 'set' ? 'Set' : 'Map';
  return def.element ? 'Array' : def.shape || def.valueType ? 'Object' : undefined;
}

/**
 * Returns the option of a union that zod applies to `value`. zod does not report that, so this runs each
 * option, and returns the first that gives the same validation issues as the whole union. For a valid value,
 * that is the first option without issues.
 */
async function optionOf(union: Zod, value: unknown): Promise<Zod | undefined> {
  const complaints = complaintsOf(await validate(union, value));
  for (const option of union.def.options!) {
    const own = complaintsOf(await validate(option, value));
    if (isSame(own, complaints)) return option;
  }
  return undefined;
}

/**
 * Returns what zod makes of `field` when an object lacks that key, by parsing `{}` with a one-field object
 * schema. Parsing `undefined` with `field` would not do, because zod may treat a missing key differently.
 */
async function withoutField(object: Zod, field: Zod): Promise<Result> {
  const holder = cached(holders, field, () => object.clone({ type: 'object', shape: { field } }));
  const result = await validate(holder, {});
  if (!result.issues) return { value: fieldOf(result.value, 'field') };
  return { issues: result.issues.map((one) => ({ ...one, path: one.path?.slice(1) })) };
}
