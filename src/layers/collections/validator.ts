/**
 * Turns what an application passes to a collection into the value that is stored, and back.
 *
 * Invariants:
 * - A write makes no record worse: the schema may only have complaints that it has about the stored value.
 * - No part is transformed twice, and a part that the schema derives follows its inputs.
 */
import { checkedCodec, typeName } from '../../client/codecs.ts';
import { checkValue } from '../../client/requests/operations.ts';
import { isPlain, type Refusal, richCodec, Storable } from '../../client/rich_codec.ts';
import { startsAsWrapper } from '../../client/stored_value.ts';
import { KvError } from '../../foundation/errors.ts';
import type { MaybePromise } from '../../foundation/record.ts';
import {
  containerOf,
  isContainer,
  isErased,
  isSame,
  type Name,
  partOf,
  partsOf,
  sourcesOf,
} from './shared_parts.ts';
import type { SchemaIssue, StandardSchema } from './types.ts';
import { type Result, StoredParts, validate } from './zod_parts.ts';

type Stored = { readonly key: Uint8Array; readonly value: Uint8Array };

const MAX_SHOWN_ISSUES = 5;
const NOT_DERIVABLE =
  'cannot be derived, because the stored record is no input of the schema: put the whole record';
/** Reads JSON too, so a program without the codec can read what another release has written with it. */
export const RECORD_CODEC = richCodec<unknown>();
const { decode } = checkedCodec(RECORD_CODEC);

/** @throws KvError INVALID_ARGUMENT if the record is not JSON */
export const decodeRecord = (stored: Stored | undefined): unknown =>
  stored && decode(stored.value, stored.key);

const pathOf = ({ path = [] }: SchemaIssue): Name[] =>
  Array.from(path, (part) => {
    const name = typeof part === 'object' ? part.key : part;
    return typeof name === 'number' ? name : String(name);
  });
const partAt = (result: Result | undefined, path: readonly Name[]): unknown =>
  result?.issues ? undefined : path.reduce(partOf, result?.value);
/** The schema's own functions may throw on one of its outputs, which is then no valid input. */
const unlessThrown = (result: Promise<Result>): Promise<Result | undefined> => result.catch(() => undefined);

export class Validator {
  readonly #collection: string;
  readonly #schema: StandardSchema | undefined;
  readonly #isRich: boolean;
  readonly #maxValueBytes: number;

  constructor(
    collection: string,
    schema: StandardSchema | undefined,
    isRich: boolean,
    maxValueBytes: number,
  ) {
    this.#collection = collection;
    this.#schema = schema;
    this.#isRich = isRich;
    this.#maxValueBytes = maxValueBytes;
  }

  /** @throws KvError SCHEMA_VIOLATION, VALUE_TOO_LARGE */
  output(input: unknown): MaybePromise<Storable> {
    const result = this.#schema?.['~standard'].validate(input) ?? { value: input };
    const finish = (one: Result): Storable => this.#storable(this.#valueOf(one), this.#isRich);
    return 'then' in result ? Promise.resolve(result).then(finish) : finish(result);
  }

  /**
   * Like `output`, for an input made from a stored value, whose parts have been transformed already.
   * @param isMigration A part that was left alone must be valid too, and takes the transforms that settle.
   */
  async updated(old: Stored | undefined, input: unknown, isMigration: boolean): Promise<Storable> {
    if (old === undefined) return this.output(input);
    const isRich = this.#isRich || startsAsWrapper(old.value);
    if (this.#schema === undefined) return this.#storable(input, isRich);
    const plain = await validate(this.#schema, input);
    if (!plain.issues && isSame(input, plain.value)) return this.#storable(plain.value, isRich);
    return this.#storable(
      await this.#transformedOnce(this.#schema, decodeRecord(old), input, isMigration),
      isRich,
    );
  }

  /** Returns why a record is not as the schema would store it, if so. */
  async problemOf(old: Stored): Promise<string | undefined> {
    const value = decodeRecord(old);
    const next = await this.updated(old, decodeRecord(old), true).catch((error: Error) => error);
    if (!(next instanceof Storable)) return next.message;
    return isSame(next.value, value)
      ? undefined
      : 'the schema would store it differently: migrate converts it';
  }

  /** Runs the schema, and takes back what it has done a second time to the parts that were left alone. */
  async #transformedOnce(schema: StandardSchema, stored: unknown, input: unknown, isMigration: boolean) {
    const parts = new StoredParts(schema, stored, isMigration);
    const again = await unlessThrown(parts.parseStored());
    const output = this.#valueOf(await parts.parse(input));
    const mapped = (base: unknown, choose: (part: Redone) => unknown): unknown =>
      withRedone(base, choose, { output, input, stored, path: [], storedPath: [] });
    const isReproduced = (part: Redone): boolean => isSame(partAt(again, part.storedPath), part.stored);
    const isFinal = (part: Redone): boolean =>
      parts.converted.has(part.storedPath.map((name) => `/${name}`).join('')) ||
      (isMigration && typeName(part.output) !== typeName(part.stored) && !isErased(part.stored, part.output));
    const canFeed = (part: Redone): boolean => typeName(part.output) === typeName(part.stored);
    const fedInput = mapped(input, (part) =>
      isFinal(part) || isReproduced(part) || !canFeed(part) ? part.input : part.output,
    );

    // A part that comes out the same when it is fed back is derived, or its transform settles.
    const fedBack = isSame(fedInput, input) ? { value: output } : await unlessThrown(parts.parse(fedInput));
    const isFed = fedBack !== undefined && !fedBack.issues;
    const uncertain: Redone[] = [];
    const result = mapped(output, (part) => {
      const settles = isSame(partAt(fedBack, part.path), part.output);
      if (part.stored === undefined || isReproduced(part)) {
        if (settles || !isFed) return part.output;
        uncertain.push(part);
        return part.stored ?? part.output;
      }
      if (isFinal(part)) return part.output;
      const isSafe = settles && !parts.hasGaps;
      const isUnaffected =
        again?.issues || !again ? !canFeed(part) : isSame(partAt(again, part.storedPath), part.output);
      if (isUnaffected)
        return isMigration && isSafe && !isErased(part.stored, part.output) ? part.output : part.stored;
      if (isSafe) return part.output;
      if (again && !again.issues) uncertain.push(part);
      return part.stored;
    });
    // Such a part is random, like a salted hash, or depends both on the change and on a second transform.
    const rerun = uncertain.length > 0 ? await parts.parse(input) : undefined;
    const underivable = uncertain.filter((part) => isSame(partAt(rerun, part.path), part.output));
    if (underivable.length === 0) return result;
    throw this.#violation(underivable.map(({ path }) => ({ path, message: NOT_DERIVABLE })));
  }

  #valueOf(result: Result): unknown {
    if (result.issues) throw this.#violation(result.issues);
    return result.value;
  }

  #storable(value: unknown, isRich: boolean): Storable {
    const stored = new Storable(value, isRich, this.#refusal);
    checkValue(stored.bytes, this.#maxValueBytes);
    return stored;
  }

  readonly #refusal: Refusal = (path, message) => this.#violation([{ path, message }]);

  #violation(found: readonly SchemaIssue[]): KvError {
    const issues = found.map((issue) => ({ path: pathOf(issue), message: issue.message }));
    const problems = issues
      .slice(0, MAX_SHOWN_ISSUES)
      .map(({ path, message }) => `${path.join('.') || 'the value'}: ${message}`);
    if (issues.length > problems.length) problems.push(`and ${issues.length - problems.length} more`);
    return new KvError('SCHEMA_VIOLATION', `invalid record for ${this.#collection}: ${problems.join('; ')}`, {
      details: { collection: this.#collection, path: issues[0]?.path.join('.') ?? '' },
      issues,
    });
  }
}

/** A place in a record, with its path in the output and in the stored value. */
interface Redone {
  readonly output: unknown;
  readonly input: unknown;
  readonly stored: unknown;
  readonly path: readonly Name[];
  readonly storedPath: readonly Name[];
}

/**
 * Rebuilds the input or the output with `choose` at each part that the caller has left alone, and that the
 * schema has changed or added.
 */
function withRedone(base: unknown, choose: (part: Redone) => unknown, place: Redone): unknown {
  const { output, input, stored } = place;
  if (isSame(output, stored)) return base;
  const sourceOf = sourcesOf(input, stored);
  const isAlike = isContainer(output) && isContainer(input) && typeName(output) === typeName(input);
  const isResized = isAlike && !isPlain(output) && partsOf(output).length !== partsOf(input).length;
  if (sourceOf === undefined || !isAlike || isResized) return isSame(input, stored) ? choose(place) : base;
  const rebuilt = partsOf(base as object).map(([name, part]): [Name, unknown] => {
    const from = sourceOf(name);
    if (from === undefined) return [name, part];
    const inner = {
      output: partOf(output, name),
      input: partOf(input, name),
      stored: partOf(stored, from),
      path: [...place.path, name],
      storedPath: [...place.storedPath, from],
    };
    return [name, withRedone(part, choose, inner)];
  });
  return containerOf(base as object, rebuilt);
}
