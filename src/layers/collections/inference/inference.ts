/**
 * Keeps `update` and `migrate` from applying a schema's transform twice, in a collection without the option
 * `stored` (docs/internals/decisions/0035_a_second_schema_for_stored_records.md). This file is the entry
 * point of the folder.
 *
 * A collection stores its schema's output. Take this schema:
 *
 *     z.object({ name: z.string(), price: z.number().transform((euros) => euros * 100) })
 *
 * A put of `{ name: 'tea', price: 5 }` stores the price 500. An update's function gets that record, changes
 * the name, and returns the rest as it is. Validating its result would store the price 50,000.
 *
 * A schema is opaque code, so this folder learns what it does by experiment. It runs the schema several times
 * (each run is a "pass"): over the stored record, over the function's result (the "input"), and over
 * variations of both. It divides the record into cells (cells.ts), and for each cell takes the schema's
 * output, keeps the stored value, or refuses the write (verdicts.ts). Here it takes the new name and keeps
 * 500.
 *
 * The folder exists only so that programs written for 0.4.0 and 0.5.0 keep working. Fix a bug in it by
 * refusing the doubtful write, not by inferring more.
 */
import { isPlain } from '../../../client/rich_codec.ts';
import type { Ports } from '../../../foundation/ports.ts';
import { Warnings } from '../../../foundation/warnings.ts';
import { isAlike, isList, isSame, partOf, partsOf, withParts } from '../record_parts.ts';
import { type Outcome, outputOf, type Result, type Run, tryRun, uncheckedAmong } from '../schema_runs.ts';
import { strippedFields } from '../stripped_fields.ts';
import type { StandardSchema } from '../types.ts';
import { cellsOf, isReproduced } from './cells.ts';
import { fieldsRead } from './fields_read.ts';
import { lostInputs } from './lost_inputs.ts';
import { movedAndRedone } from './moves.ts';
import { Stamps } from './stamps.ts';
import { verdictsOn } from './verdicts.ts';
import { runsInParts, StoredParts } from './zod_parts.ts';

interface Change {
  readonly stored: unknown;
  readonly input: unknown;
  /** The result of running the schema again on the stored record. Undefined if the schema rejects it. */
  readonly again: unknown;
  readonly isMigration: boolean;
}

const ADVICE = 'give the collection the option stored, a schema of its records as they are stored';
const REMEDY = `if the schema transforms, ${ADVICE}`;
const UNDECIDED = 'cannot be derived from the stored record';
const warnings = new Warnings('KVORUM_NO_STORED_SCHEMA');

export class Inference {
  readonly #collection: string;
  readonly #schema: StandardSchema;
  readonly #stamps: Stamps;

  constructor(ports: Pick<Ports, 'clock' | 'timers'>, collection: string, schema: StandardSchema) {
    this.#collection = collection;
    this.#schema = schema;
    this.#stamps = new Stamps(ports);
  }

  /**
   * Corrects the schema's output for an updated record. The unchanged fields were transformed when they were
   * stored, so validating the updated record transforms them twice: a price in cents would be multiplied by
   * 100 again. Also warns, once, that the collection needs the option `stored`, a second schema for its
   * stored records.
   * @param plain The uncorrected outcome of running the schema on the updated record.
   */
  async revise(plain: Outcome, change: Change): Promise<Outcome> {
    if (await onlyAddsOrStrips(this.#schema, plain.run, change)) return plain;
    const parts = new StoredParts(this.#schema, change.stored, change.isMigration);
    const run: Run = (value) => parts.parse(value);
    const result = await this.#inferred(plain.run, parts, change);
    // Warn that the collection's schema transforms stored records, with one exception: the schema rejects the
    // stored record, and the corrected result equals the uncorrected one. Then the record is probably just
    // invalid, and the schema may have no transform at all.
    if (change.again !== undefined || !isSame(outputOf(result), outputOf(plain.result)))
      warnings.warnOnce(
        this.#collection,
        `the schema of the collection ${JSON.stringify(this.#collection)} changes or refuses a stored record, so ` +
          `update and migrate must infer what it has done, and fail where they cannot: ${ADVICE}`,
      );
    return { result, run, remedy: REMEDY };
  }

  async #inferred(whole: Run, parts: StoredParts, change: Change): Promise<Result> {
    const { stored, input, isMigration } = change;
    const run: Run = (value) => parts.parse(value);
    const pass = async (value: unknown): Promise<unknown> => outputOf(await tryRun(run, value));
    const learnt = outputOf(await tryRun(() => parts.parseStored(), stored));
    const result = await run(input);
    if (result.issues) return result;
    const isBlind = learnt === undefined || parts.hasBlindSpot;
    const [again, output] = isBlind ? [result.value, await pass(input)] : [learnt, result.value];
    const laterAgain = await pass(isBlind ? input : stored);
    const first = {
      path: [],
      storedPath: [],
      stored,
      input,
      again,
      output,
      laterAgain,
      laterOutput: output,
      isSorted: false,
    };
    const root = isReproduced(first) ? first : { ...first, laterOutput: await pass(input) };
    // Refuse the write if the schema renames fields on every run, as when it turns `a` into `b`, and `b` into
    // `a` the next time. The fields of its output then cannot be matched with the stored fields. The sign is
    // that the schema validates and then drops a field, both in the stored record and in its own output.
    if ((await consumes(run, stored, again)) && (await consumes(run, output, await pass(output))))
      return { issues: [{ message: UNDECIDED }] };

    const verdicts = await verdictsOn({
      ...(await cellsOf(run, root, isBlind)),
      schema: this.#schema,
      root,
      run,
      whole,
      wholeAgain: change.again,
      runsInParts: runsInParts(this.#schema),
      stamps: this.#stamps,
      converted: parts.converted,
      isBlind,
      isMigration,
    });
    const kept = verdicts.kept.map((cell) => [cell.path, cell.stored] as const);
    const value = withParts(output, kept);
    const refused = [...verdicts.refused, ...movedAndRedone(stored, change.again ?? learnt, input, value)];
    return refused.length > 0 ? { issues: refused.map((path) => ({ path, message: UNDECIDED })) } : { value };
  }
}

/**
 * Whether the schema validates a field of `value` and then omits it from `output`. A schema that renames
 * `{ mail }` to `{ email }` does that to `mail`. An undeclared field does not count, because the schema
 * strips it without validating it.
 */
async function consumes(run: Run, value: unknown, output: unknown): Promise<boolean> {
  const stripped = strippedFields(value, output);
  return (await uncheckedAmong(run, value, stripped)).length < stripped.length;
}

/**
 * Whether the schema does no more to the stored record than add defaults and strip undeclared fields. Running
 * it on the updated record then transforms nothing twice, so its output needs no correction.
 */
async function onlyAddsOrStrips(
  schema: StandardSchema,
  run: Run,
  { stored, again }: Change,
): Promise<boolean> {
  if (!agree(stored, again)) return false;
  if (strippedFields(stored, again).length === 0) return true;
  if (await consumes(run, stored, again)) return false;
  return (await lostInputs(run, stored, await fieldsRead(schema, stored))).length === 0;
}

/**
 * Whether two values are equal, ignoring the object fields that only one of them has. For example, `{ a: 1 }`
 * agrees with `{ a: 1, b: 2 }`, but not with `{ a: 2 }`.
 */
function agree(a: unknown, b: unknown): boolean {
  if (!isAlike(a, b)) return isSame(a, b);
  if (isList(a) && partsOf(a).length !== partsOf(b as object).length) return false;
  return partsOf(a).every(
    ([name, part]) => (isPlain(b) && !Object.hasOwn(b, name)) || agree(part, partOf(b, name)),
  );
}
