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

/** What to do with a cell: store the schema's output, keep the stored value, or fail the write. */
export type Verdict = 'take' | 'keep' | 'refuse';

export interface Case {
  readonly schema: StandardSchema;
  readonly root: Cell;
  /** The cells that are not divided further. Verdicts are given on these. */
  readonly leaves: readonly Cell[];
  /** The objects and lists that were divided into smaller cells. */
  readonly branches: readonly Cell[];
  /** Runs the schema. With `runsInParts`, unchanged stored parts skip their transforms (zod_parts.ts). */
  readonly run: Run;
  /** Runs the schema in the ordinary way, with every transform. */
  readonly whole: Run;
  readonly runsInParts: boolean;
  /** The output of `whole` for the stored record. */
  readonly wholeAgain: unknown;
  /**
   * The paths (by `keyOf`) of the stored values that a migration converts for the first time, such as text
   * that the schema turns into a `Date`. Only a run in parts finds them.
   */
  readonly converted: ReadonlySet<string>;
  readonly stamps: Stamps;
  /**
   * There is no usable pass over the stored record, usually because the schema rejects it. Without that
   * baseline, no comparison shows which cells the function's change affects.
   */
  readonly isBlind: boolean;
  readonly isMigration: boolean;
}

export const isUntouched = (cell: Cell): boolean => isSame(cell.input, cell.stored);
export const hasSameType = (cell: Cell): boolean => typeName(cell.output) === typeName(cell.stored);
export const passOver = async ({ run }: Case, value: unknown): Promise<unknown> =>
  outputOf(await tryRun(run, value));

/** Runs the schema on the input with `cells` replaced by `valueFor`. Undefined if the schema rejects that. */
export function passWith(
  given: Case,
  cells: readonly Cell[],
  valueFor: (cell: Cell) => unknown,
): Promise<unknown> {
  const changes = cells.map((cell) => [cell.path, valueFor(cell)] as const);
  return passOver(given, withParts(given.root.input, changes));
}
