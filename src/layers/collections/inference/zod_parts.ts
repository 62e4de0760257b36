/**
 * Runs a zod 4 schema part by part, so that the parts of a stored record pass without a second transform.
 *
 * A stored part is the schema's output, which may be no valid input. Standard Schema gives no output once a
 * part fails, so only this lets the other fields be transformed, derived and checked against the real values.
 *
 * Invariant: a part is spared only from what the schema does to that part of the stored record too.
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

/** What zod 4 documents of its schemas for the authors of libraries. */
interface Zod extends StandardSchema {
  readonly def: {
    readonly type: string;
    readonly shape?: Readonly<Record<string, Zod>>;
    readonly partial?: boolean;
    readonly options?: readonly Zod[];
  } & {
    readonly [Child in 'innerType' | 'in' | 'out' | 'element' | 'keyType' | 'valueType' | 'catchall']?: Zod;
  };
  /** `values` lists all that an enum or a literal allows. */
  readonly _zod: { readonly values?: ReadonlySet<unknown> };
  clone(def: object): Zod;
  optional(): Zod;
  transform(convert: (value: unknown) => unknown): Zod;
}
/** The schema that checks a place, the place's new and stored value, and its path in the stored record. */
type Place = readonly [schema: Zod, input: unknown, stored: unknown, path: string];

const CHANGED = 'changed';
const shells = new WeakMap<Zod, Zod>();
const holders = new WeakMap<Zod, Zod>();

const complaintsOf = ({ issues = [] }: Result & { issues?: readonly SchemaIssue[] | undefined }): string[] =>
  issues.map(({ path, message }) => `${path}: ${message}`);
const cached = (cache: WeakMap<Zod, Zod>, schema: Zod, make: () => Zod): Zod =>
  cache.get(schema) ?? cache.set(schema, make()).get(schema)!;

/**
 * Returns a schema that does its own checks and transform, and lets its parts pass.
 * @param root Has the methods that a part from zod/mini lacks.
 */
function shellOf(schema: Zod, root: Zod): Zod {
  return cached(shells, schema, () => {
    const { def } = schema;
    const open = root.transform((value) => value).def.out!.optional();
    const shape = def.shape && Object.fromEntries(Object.keys(def.shape).map((name) => [name, open]));
    const catchall = def.catchall && (def.catchall.def.type === 'never' ? def.catchall : open);
    // A union has no shell of its own kind, so its checks move to one that takes anything.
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

/** Returns the schema whose issues a fallback replaces, also below `optional` and its like. */
const caughtBy = ({ def }: Zod): Zod | undefined =>
  def.type === 'catch' ? def.innerType : def.innerType && caughtBy(def.innerType);

/**
 * Whether a part that a schema refuses as input has the type that the schema's transform returns.
 * @param isCaught A null from the transform is then one more fallback, and shows no type.
 */
async function isOutput({ def }: Zod, part: unknown, isCaught = false): Promise<boolean> {
  if (def.innerType) return isOutput(def.innerType, part, isCaught);
  if (def.out === undefined || part === undefined) return false;
  if (def.out.def.type !== 'transform') return (await validate(def.out, part)).issues === undefined;
  // A transform that cannot handle the part says nothing against it.
  const result = await validate(def.out, part).catch(() => undefined);
  const made = result && outputOf(result);
  return made === undefined || (isCaught && made === null) || typeName(made) === typeName(part);
}

export const runsInParts = (schema: StandardSchema): boolean =>
  schema['~standard'].vendor === 'zod' && 'def' in schema && 'transform' in schema;

/** One stored record under a schema. */
export class StoredParts {
  /** The function has changed something within a stored part that could only be spared as a whole. */
  hasBlindSpot = false;
  /** The paths of the fields that have been converted for the first time. */
  readonly converted = new Set<string>();
  readonly #schema: StandardSchema;
  readonly #stored: unknown;
  readonly #isMigration: boolean;
  /** What the schema does to each place of the stored record, and need not do again. */
  readonly #excused = new Set<string>();
  readonly #sparedWhole = new Set<string>();

  /** @param isMigration Spares only the parts that the schema can have returned. */
  constructor(schema: StandardSchema, stored: unknown, isMigration: boolean) {
    this.#schema = schema;
    this.#stored = stored;
    this.#isMigration = isMigration;
  }

  /** Returns the schema's result for the stored record itself. REQUIRES: called once, before `parse`. */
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

  /** @param parse Replaces the schema's own result. */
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
    if (learns && (!this.#isMigration || (await this.#isConverted(schema, input, result))))
      for (const effect of effects) this.#excused.add(effect);
    if (!effects.every((effect) => this.#excused.has(effect))) {
      if (isRedone && learns) this.converted.add(path);
      return result;
    }
    if (learns) this.#sparedWhole.add(path);
    return { value: input };
  }

  /** A transform counts as applied, unless it changes the type, or a second pass would change nothing. */
  async #isConverted(schema: Zod, part: unknown, result: Result): Promise<boolean> {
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
    // A transform may throw on a spared part. The plain run then reports that part, or throws again.
    return validate(shellOf(schema, this.#schema as Zod), inner.value).catch(() => validate(schema, input));
  }

  /** Parses what lies within a schema. Returns undefined for a kind of schema that has to run whole. */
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

/** The type of value whose parts a schema checks. */
function containerTypeOf({ def }: Zod): string | undefined {
  const inner = def.innerType ?? (def.in?.def.type === 'transform' ? def.out : def.in);
  if (inner) return containerTypeOf(inner);
  if (def.type === 'set' || def.type === 'map') return def.type === 'set' ? 'Set' : 'Map';
  return def.element ? 'Array' : def.shape || def.valueType ? 'Object' : undefined;
}

/** Returns the option of a union that decides about a value, which is the one whose result it passes on. */
async function optionOf(union: Zod, value: unknown): Promise<Zod | undefined> {
  const complaints = complaintsOf(await validate(union, value));
  for (const option of union.def.options!) {
    const own = complaintsOf(await validate(option, value));
    if (isSame(own, complaints)) return option;
  }
  return undefined;
}

/** Returns the result for a missing field, which zod may treat differently from an undefined one. */
async function withoutField(object: Zod, field: Zod): Promise<Result> {
  const holder = cached(holders, field, () => object.clone({ type: 'object', shape: { field } }));
  const result = await validate(holder, {});
  if (!result.issues) return { value: fieldOf(result.value, 'field') };
  return { issues: result.issues.map((one) => ({ ...one, path: one.path?.slice(1) })) };
}
