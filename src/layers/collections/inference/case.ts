/** What the decisions about one changed record share. */
import { typeName } from '../../../client/codecs.ts';
import { isSame, withParts } from '../record_parts.ts';
import { outputOf, type Run, tryRun } from '../schema_runs.ts';
import type { StandardSchema } from '../types.ts';
import type { Cell } from './cells.ts';
import type { Stamps } from './stamps.ts';

export type Verdict = 'take' | 'keep' | 'refuse';

export interface Case {
  readonly schema: StandardSchema;
  readonly root: Cell;
  readonly leaves: readonly Cell[];
  readonly branches: readonly Cell[];
  /** Spares the stored parts if `runsInParts`, as `whole` never does. */
  readonly run: Run;
  readonly whole: Run;
  readonly runsInParts: boolean;
  /** The output of `whole` for the stored record. */
  readonly wholeAgain: unknown;
  /** The stored parts that a run in parts has converted for the first time. */
  readonly converted: ReadonlySet<string>;
  readonly stamps: Stamps;
  /** The schema refuses the stored record, so nothing shows which cells the change affects. */
  readonly isBlind: boolean;
  readonly isMigration: boolean;
}

export const isUntouched = (cell: Cell): boolean => isSame(cell.input, cell.stored);
export const hasSameType = (cell: Cell): boolean => typeName(cell.output) === typeName(cell.stored);
export const passOver = async ({ run }: Case, value: unknown): Promise<unknown> =>
  outputOf(await tryRun(run, value));

/** Returns the schema's output for the input with other values in some cells. */
export function passWith(
  given: Case,
  cells: readonly Cell[],
  valueFor: (cell: Cell) => unknown,
): Promise<unknown> {
  const changes = cells.map((cell) => [cell.path, valueFor(cell)] as const);
  return passOver(given, withParts(given.root.input, changes));
}
