/**
 * Turns what an application passes to a collection into the value that is stored, and back.
 *
 * Invariant: a stored value is the schema's output, apart from the parts that an update has left alone.
 */
import { checkedCodec, typeName } from '../../client/codecs.ts';
import { checkValue } from '../../client/requests/operations.ts';
import { isPlain, type Refusal, richCodec, Storable } from '../../client/rich_codec.ts';
import { KvError } from '../../foundation/errors.ts';
import { isObject } from '../../foundation/is_object.ts';
import type { MaybePromise } from '../../foundation/record.ts';
import { fieldOf } from './indexes.ts';
import type { SchemaIssue, SchemaResult, StandardSchema } from './types.ts';

type Schema = StandardSchema<unknown, unknown>;
type Path = readonly string[];
type Stored = { readonly key: Uint8Array; readonly value: Uint8Array };

const MAX_SHOWN_ISSUES = 5;
/** Reads JSON too, so a program without the codec can read what another release has written with it. */
export const RECORD_CODEC = richCodec<unknown>();
const { decode } = checkedCodec(RECORD_CODEC);
const RICH_START = Buffer.from('{"$kvorum":');

const pathOf = ({ path = [] }: SchemaIssue): Path =>
  Array.from(path, (part) => String(typeof part === 'object' ? part.key : part));

export class Validator {
  readonly #collection: string;
  readonly #schema: Schema | undefined;
  readonly #isRich: boolean;
  readonly #maxValueBytes: number;

  constructor(collection: string, schema: Schema | undefined, isRich: boolean, maxValueBytes: number) {
    this.#collection = collection;
    this.#schema = schema;
    this.#isRich = isRich;
    this.#maxValueBytes = maxValueBytes;
  }

  /** @throws KvError INVALID_ARGUMENT if the record is not JSON */
  decode(stored: Stored | undefined): unknown {
    return stored && decode(stored.value, stored.key);
  }

  /** @throws KvError SCHEMA_VIOLATION, VALUE_TOO_LARGE */
  output(input: unknown): MaybePromise<Storable> {
    const result = this.#schema?.['~standard'].validate(input) ?? { value: input };
    const finish = (one: SchemaResult<unknown>): Storable => this.#storable(this.#valueOf(one), this.#isRich);
    return 'then' in result ? Promise.resolve(result).then(finish) : finish(result);
  }

  /**
   * Like `output`, for an input made from a stored value, whose parts have been transformed already.
   * @param isMigration A part that was left alone must pass the schema too, unless that transforms it. It
   * takes the schema's output if another pass would keep that, which shows that it was not transformed yet.
   */
  async updated(old: Stored | undefined, input: unknown, isMigration: boolean): Promise<Storable> {
    if (old === undefined) return this.output(input);
    const isRich = this.#isRich || RICH_START.equals(old.value.subarray(0, RICH_START.length));
    if (this.#schema === undefined) return this.#storable(input, isRich);
    let schema = this.#schema;
    let result = await schema['~standard'].validate(input);
    if (!result.issues && isSame(input, result.value)) return this.#storable(result.value, isRich);
    const stored = this.decode(old);
    // Once one part is exempt, the schema runs further and may reject another part.
    for (let passed = 0; result.issues && passed < MAX_SHOWN_ISSUES; passed++) {
      const paths = result.issues.map(pathOf);
      const touched = result.issues.filter((_, at) => !isUntouched(input, stored, paths[at]!));
      if (touched.length > 0) throw this.#violation(touched);
      const lenient = paths.reduce((one, path) => passing(one, path, isMigration), schema);
      if (lenient === schema) break;
      // The schema's own functions may fail on a part that it would have refused.
      const next = await (async () => lenient['~standard'].validate(input))().catch(() => undefined);
      if (next === undefined) break;
      [schema, result] = [lenient, next];
    }
    const output = this.#valueOf(result);
    const again = await schema['~standard'].validate(this.decode(old));
    const twice = isMigration ? await schema['~standard'].validate(output) : undefined;
    const [once, settled] = [again, twice].map((one) => (one?.issues ? undefined : one?.value));
    return this.#storable(withUntouched(output, input, stored, once, settled), isRich);
  }

  #valueOf(result: SchemaResult<unknown>): unknown {
    if (result.issues) throw this.#violation(result.issues);
    return result.value;
  }

  #storable(value: unknown, isRich: boolean): Storable {
    const stored = new Storable(value, isRich, this.#refusal);
    checkValue(stored.bytes, this.#maxValueBytes);
    return stored;
  }

  readonly #refusal: Refusal = (path, message) => this.#violation([{ path, message }]);

  #violation(issues: readonly SchemaIssue[]): KvError {
    const paths = issues.slice(0, MAX_SHOWN_ISSUES).map((issue) => pathOf(issue).join('.'));
    const problems = paths.map((path, at) => `${path || 'the value'}: ${issues[at]!.message}`);
    return new KvError('SCHEMA_VIOLATION', `invalid record for ${this.#collection}: ${problems.join('; ')}`, {
      details: { collection: this.#collection, path: paths[0] ?? '' },
    });
  }
}

/** An item of an array may have moved. */
function isUntouched(input: unknown, stored: unknown, [name, ...rest]: Path): boolean {
  if (name === undefined) return isSame(input, stored);
  const part = fieldOf(input, name);
  if (Array.isArray(stored) && stored.some((item) => isSame(item, part))) return true;
  return (isObject(stored) || Array.isArray(stored)) && isUntouched(part, fieldOf(stored, name), rest);
}

/** What zod 4 documents of its schemas for the authors of libraries. */
interface ZodSchema extends Schema {
  readonly def: Readonly<Record<string, unknown>> & { readonly type: string };
  clone(def: object): ZodSchema;
  catch(fallback: (context: { readonly input: unknown }) => unknown): ZodSchema;
}

/**
 * Returns a schema that lets the part at a path pass as it is, or else the schema itself. Standard Schema
 * gives no output once a part fails, and has no way to leave one out, so only zod can do this.
 */
function passing(given: Schema, path: Path, onlyTransformed: boolean): Schema {
  const schema = given as ZodSchema;
  const { def } = schema;
  if (given['~standard'].vendor !== 'zod' || def === undefined || typeof schema.catch !== 'function')
    return given;
  const [name, ...rest] = path;
  const within = (field: string, below: Path): Schema => {
    const inner = passing(def[field] as Schema, below, onlyTransformed);
    return inner === def[field] ? given : schema.clone({ ...def, [field]: inner });
  };
  if (name === undefined && def.type === 'catch') return given;
  if (name === undefined && (!onlyTransformed || def.type === 'pipe'))
    return schema.catch(({ input }) => input);
  if ('innerType' in def) return within('innerType', path);
  if (name === undefined) return given;
  if (def.type === 'pipe') return within(Object(def['in']).def?.type === 'transform' ? 'out' : 'in', path);
  if (def.type === 'array') return within('element', rest);
  if (def.type === 'record') return within('valueType', rest);
  if (def.type === 'union') {
    const options = def['options'] as readonly Schema[];
    const lenient = options.map((option) => passing(option, path, onlyTransformed));
    const isChanged = def['discriminator'] !== name && lenient.some((one, at) => one !== options[at]);
    return isChanged ? schema.clone({ ...def, options: lenient }) : given;
  }
  const field = fieldOf(def['shape'], name) as Schema | undefined;
  const inner = field && passing(field, rest, onlyTransformed);
  return inner === field
    ? given
    : schema.clone({ ...def, shape: { ...Object(def['shape']), [name]: inner } });
}

/**
 * Restores the parts of `output` that the update did not touch and that the schema has transformed again.
 * @param again The schema's output for `stored`. Where the two agree, a second pass is harmless, and `output`
 * wins, because the schema may derive that part from others that did change.
 * @param settled The schema's output for `output`, if that wins where the two agree.
 */
function withUntouched(
  output: unknown,
  input: unknown,
  stored: unknown,
  again: unknown,
  settled: unknown,
): unknown {
  if (stored === undefined || isSame(stored, again)) return output;
  if (settled !== undefined && isSame(output, settled)) return output;
  const part = (value: unknown, name: string | number, storedName = name): unknown =>
    withUntouched(
      value,
      fieldOf(input, name),
      fieldOf(stored, storedName),
      fieldOf(again, storedName),
      fieldOf(settled, name),
    );
  if (isPlain(output) && isPlain(input) && isPlain(stored))
    return Object.fromEntries(Object.entries(output).map(([name, value]) => [name, part(value, name)]));
  if (isSame(input, stored)) return stored;
  if (!Array.isArray(output) || !Array.isArray(input) || !Array.isArray(stored)) return output;
  if (output.length !== input.length) return output;
  // An item may have moved.
  return output.map((item, at) => {
    const from = isSame(input[at], stored[at]) ? at : stored.findIndex((old) => isSame(old, input[at]));
    return part(item, at, from < 0 ? at : from);
  });
}

/** JSON omits an undefined field, which then reads as undefined again. */
const fieldsOf = (value: object): [string, unknown][] =>
  Object.entries(value).filter(([, field]) => field !== undefined);

/** Whether two values are stored alike, in any order of fields. */
function isSame(a: unknown, b: unknown): boolean {
  if (a === b || Object.is(a, b)) return true;
  const type = typeName(a);
  if (type !== typeName(b)) return false;
  if (type === 'Date') return Number(a) === Number(b);
  if (type === 'Map' || type === 'Set' || type === 'Uint8Array')
    return isSame([...(a as Iterable<unknown>)], [...(b as Iterable<unknown>)]);
  if (Array.isArray(a) && Array.isArray(b))
    return a.length === b.length && a.every((item, at) => isSame(item, b[at]));
  if (!isPlain(a) || !isPlain(b)) return false;
  const fields = fieldsOf(a);
  return fields.length === fieldsOf(b).length && fields.every(([name, it]) => isSame(it, fieldOf(b, name)));
}
