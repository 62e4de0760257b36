/**
 * Turns what an application passes to a collection into the value that is stored.
 *
 * Invariant: a stored value is the schema's output, and reads back from JSON unchanged.
 */
import { KvError } from '../foundation/errors.ts';
import { isObject } from '../foundation/is_object.ts';
import type { StandardSchema } from './collection_types.ts';

const MAX_DEPTH = 100;
const MAX_SHOWN_ISSUES = 5;

export class Validator {
  readonly #collection: string;
  readonly #schema: StandardSchema<unknown, unknown> | undefined;

  constructor(collection: string, schema: StandardSchema<unknown, unknown> | undefined) {
    this.#collection = collection;
    this.#schema = schema;
  }

  /** @throws KvError SCHEMA_VIOLATION */
  async output(input: unknown): Promise<unknown> {
    const result = this.#schema ? await this.#schema['~standard'].validate(input) : { value: input };
    if (!result.issues) return this.#jsonCopy(result.value, []);
    throw this.#violation(
      result.issues.slice(0, MAX_SHOWN_ISSUES).map(({ message, path = [] }) => ({
        message,
        path: Array.from(path, (part) => String(typeof part === 'object' ? part.key : part)),
      })),
    );
  }

  /** Like `output`, for an input made from a stored value, whose parts have been transformed already. */
  async updated(stored: unknown, input: unknown): Promise<unknown> {
    const output = await this.output(input);
    if (this.#schema === undefined || stored === undefined || isSame(input, output)) return output;
    const again = await this.#schema['~standard'].validate(structuredClone(stored));
    return withUntouched(output, input, stored, again.issues ? undefined : again.value);
  }

  #jsonCopy(value: unknown, path: readonly string[]): unknown {
    if (value === null || typeof value === 'string' || typeof value === 'boolean') return value;
    if (Number.isFinite(value)) return value === 0 ? 0 : value;
    if (path.length >= MAX_DEPTH)
      throw this.#violation([{ path, message: `is circular or deeper than ${MAX_DEPTH} levels` }]);
    if (Array.isArray(value))
      return Array.from(value, (item, at) => this.#jsonCopy(item, [...path, `${at}`]));
    if (isPlain(value)) {
      const copies = fieldsOf(value).map(([name, field]) => [name, this.#jsonCopy(field, [...path, name])]);
      return Object.fromEntries(copies);
    }
    const message = `${describe(value)} does not survive JSON; convert it to a string, number or plain object`;
    throw this.#violation([{ path, message }]);
  }

  #violation(issues: readonly { readonly path: readonly string[]; readonly message: string }[]): KvError {
    const problems = issues.map(({ path, message }) => `${path.join('.') || 'the value'}: ${message}`);
    return new KvError('SCHEMA_VIOLATION', `invalid record for ${this.#collection}: ${problems.join('; ')}`, {
      details: { collection: this.#collection, path: issues[0]?.path.join('.') ?? '' },
    });
  }
}

/**
 * Restores the parts of `output` that the update did not touch and that the schema has transformed again.
 * @param again The schema's output for `stored`. Where the two agree, a second pass is harmless, and `output`
 * wins, because the schema may derive that part from others that did change.
 */
function withUntouched(output: unknown, input: unknown, stored: unknown, again: unknown): unknown {
  if (stored === undefined || isSame(stored, again)) return output;
  const part = (value: unknown, name: string | number, storedName = name): unknown =>
    withUntouched(value, fieldOf(input, name), fieldOf(stored, storedName), fieldOf(again, storedName));
  if (isObject(output) && isObject(input) && isObject(stored))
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

/** Returns an own field, so that a name such as `constructor` finds nothing inherited. */
export const fieldOf = (value: unknown, name: string | number): unknown =>
  typeof value === 'object' && value !== null && Object.hasOwn(value, name)
    ? Reflect.get(value, name)
    : undefined;

/** JSON omits an undefined field, which then reads as undefined again. */
const fieldsOf = (value: object): [string, unknown][] =>
  Object.entries(value).filter(([, field]) => field !== undefined);

/** Also recognizes the plain objects of another realm. */
function isPlain(value: unknown): value is object {
  if (!isObject(value)) return false;
  const prototype = Object.getPrototypeOf(value);
  return prototype === null || Object.hasOwn(prototype, 'isPrototypeOf');
}

/** Whether two values are equal as JSON, in any order of fields. */
export function isSame(a: unknown, b: unknown): boolean {
  if (Array.isArray(a) && Array.isArray(b))
    return a.length === b.length && a.every((item, at) => isSame(item, b[at]));
  if (!isPlain(a) || !isPlain(b)) return a === b;
  const fields = fieldsOf(a);
  return fields.length === fieldsOf(b).length && fields.every(([name, it]) => isSame(it, fieldOf(b, name)));
}

/** Names a wrong value in a message. */
export function describe(value: unknown): string {
  if (value === null || value === undefined || typeof value === 'number') return String(value);
  return typeof value === 'object' ? `an instance of ${value.constructor?.name}` : `a ${typeof value}`;
}
