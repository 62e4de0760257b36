/**
 * A `Case` holds what is known about one record that `update` or `migrate` is changing: its cells, and the
 * means to run the schema again. inference.ts builds it, and the other files of this folder decide from it.
 *
 * They decide by experiment. For example, to learn whether the schema transforms `price` on every pass,
 * verdicts.ts calls `passWith` to run the schema with its own output for `price` as the input.
 */
import { typeName } from '../../../client/codecs.ts';
import { isSame, withParts } from '../record_parts.ts';
import { outputOf, type Run, tryRun } from '../schema_runs.ts';
import type { StandardSchema } from '../types.ts';
import type { Cell } from './cells.ts';
import type { Stamps } from './stamps.ts';

/**
 * What to do with one part of a record: store the schema's output, keep the stored value, or fail the write.
 */
export type Verdict = 'take' | 'keep' | 'refuse';

export interface Case {
  readonly schema: StandardSchema;
  readonly root: Cell;
  /** The parts of the record that are not divided further. Each gets a `Verdict` of its own. */
  readonly leaves: readonly Cell[];
  /** The record's objects and lists whose fields or items are judged one by one. */
  readonly branches: readonly Cell[];
  /** Runs the schema. If `runsInParts` (zod 4), fields that equal the stored ones skip their transforms. */
  readonly run: Run;
  /** Runs the schema in the ordinary way, with every transform. */
  readonly whole: Run;
  readonly runsInParts: boolean;
  /** The schema's output for the stored record, with every transform applied. */
  readonly wholeAgain: unknown;
  /**
   * The paths (by `keyOf`) of the stored values that a migration converts for the first time, such as text
   * that the schema turns into a `Date`. Empty unless the schema can be run field by field (zod 4).
   */
  readonly converted: ReadonlySet<string>;
  readonly stamps: Stamps;
  /**
   * There is no usable output of the schema for the stored record, usually because the schema rejects it.
   * Without that baseline, no comparison shows which fields are affected by what the update has changed.
   */
  readonly isBlind: boolean;
  readonly isMigration: boolean;
}

export const isUntouched = (cell: Cell): boolean => isSame(cell.input, cell.stored);
export const hasSameType = (cell: Cell): boolean => typeName(cell.output) === typeName(cell.stored);
export const passOver = async ({ run }: Case, value: unknown): Promise<unknown> =>
  outputOf(await tryRun(run, value));

/**
 * Runs the schema on the record that the update's function has returned, with the parts `cells` replaced by
 * `valueFor`. Returns the output, or undefined if the schema rejects that record.
 */
export function passWith(
  given: Case,
  cells: readonly Cell[],
  valueFor: (cell: Cell) => unknown,
): Promise<unknown> {
  const changes = cells.map((cell) => [cell.path, valueFor(cell)] as const);
  return passOver(given, withParts(given.root.input, changes));
}
