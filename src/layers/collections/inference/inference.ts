/**
 * Serves collections that have no `stored`, and whose schema changes or refuses the records that it has
 * stored (docs/internals/decisions/0035_a_second_schema_for_stored_records.md).
 *
 * This folder exists for programs of 0.4.0 and 0.5.0. Mend a fault in it with a refusal, not a new ability.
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
  /** The schema's output for the stored record, if it has one. */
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

  /** Takes back what one pass has done a second time to the parts that the function left alone. */
  async revise(plain: Outcome, change: Change): Promise<Outcome> {
    if (await onlyAddsOrStrips(this.#schema, plain.run, change)) return plain;
    const parts = new StoredParts(this.#schema, change.stored, change.isMigration);
    const run: Run = (value) => parts.parse(value);
    const result = await this.#inferred(plain.run, parts, change);
    // An invalid record that one pass repairs or refuses is no sign of a transform.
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
    // Such a schema renames keys on every pass.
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

/** Whether the schema leaves out a field that it checks. */
async function consumes(run: Run, value: unknown, output: unknown): Promise<boolean> {
  const stripped = strippedFields(value, output);
  return (await uncheckedAmong(run, value, stripped)).length < stripped.length;
}

/** Defaults and unknown fields leave nothing to infer. */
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

/** Whether two values differ only in fields that one of them lacks. */
function agree(a: unknown, b: unknown): boolean {
  if (!isAlike(a, b)) return isSame(a, b);
  if (isList(a) && partsOf(a).length !== partsOf(b as object).length) return false;
  return partsOf(a).every(
    ([name, part]) => (isPlain(b) && !Object.hasOwn(b, name)) || agree(part, partOf(b, name)),
  );
}
