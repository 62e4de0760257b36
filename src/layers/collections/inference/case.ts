/**
 * A `Case` holds what is known about one record that `update` or `migrate` is changing: the record's parts
 * ("cells", cells.ts), and functions that run the collection's schema again. inference.ts builds it. The
 * other files of this folder use it to find the stored values that the schema would transform a second time.
 *
 * They find them by experiment. For example, to learn whether the schema transforms `price` on every run,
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
  /**
   * The parts of the record that are judged as a whole, such as a number or a sorted list. Each gets one
   * `Verdict`: store the schema's output, keep the stored value, or fail the write.
   */
  readonly leaves: readonly Cell[];
  /**
   * The objects and lists in the record that are not judged as a whole. For each of their fields or items,
   * there is a separate choice between the schema's output and the stored value.
   */
  readonly branches: readonly Cell[];
  /**
   * Runs the schema on a value. With zod 4 (`runsInParts`), a field that still equals its stored value skips
   * its transform, so that it is not transformed twice.
   */
  readonly run: Run;
  /** Runs the schema in the ordinary way, with every transform. */
  readonly whole: Run;
  readonly runsInParts: boolean;
  /** The result of running the schema again on the stored record, without skipping any transform. */
  readonly wholeAgain: unknown;
  /**
   * The paths (by `keyOf`) of the stored values that a migration converts for the first time, such as text
   * that the schema turns into a `Date`. Empty unless the schema can be run field by field (zod 4).
   */
  readonly converted: ReadonlySet<string>;
  readonly stamps: Stamps;
  /**
   * True if the schema gives no usable output for the stored record, usually because it rejects that record.
   * Normally, comparing that output with the output for the new record shows which fields an update affects.
   * Without it, that is unknown.
   */
  readonly isBlind: boolean;
  readonly isMigration: boolean;
}

export const isUntouched = (cell: Cell): boolean => isSame(cell.input, cell.stored);
export const hasSameType = (cell: Cell): boolean => typeName(cell.output) === typeName(cell.stored);
export const passOver = async ({ run }: Case, value: unknown): Promise<unknown> =>
  outputOf(await tryRun(run, value));

/**
 * Runs the schema on a variation of the record that the update's function has returned: each part in `cells`
 * is replaced by the value that `valueFor` gives for it. Returns the schema's output, or undefined if the
 * schema rejects the variation.
 */
export function passWith(
  given: Case,
  cells: readonly Cell[],
  valueFor: (cell: Cell) => unknown,
): Promise<unknown> {
  const changes = cells.map((cell) => [cell.path, valueFor(cell)] as const);
  return passOver(given, withParts(given.root.input, changes));
}
