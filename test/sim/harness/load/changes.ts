/**
 * Records the outcomes of administrative changes for the checkers, and runs calls that are allowed to fail.
 */
import { KvError } from '../../../../src/foundation/errors.ts';
import type { Change, Outcome } from '../events/observations.ts';

/** Creates the record of a change that is in flight. */
export function pendingChange(invokedMs: number): Change {
  return { invokedMs, settledMs: Number.POSITIVE_INFINITY, outcome: 'info' };
}

/**
 * Runs a change and records its outcome. `alreadyDoneCode` is the error code that means it is already in
 * effect.
 */
export async function recordOutcome(
  change: Change,
  nowMs: () => number,
  run: () => Promise<void>,
  alreadyDoneCode?: string,
): Promise<Outcome> {
  try {
    await run();
    change.outcome = 'ok';
  } catch (error) {
    if (!(error instanceof KvError)) throw error;
    if (error.code === alreadyDoneCode) change.outcome = 'ok';
    else if (!error.maybeApplied) change.outcome = 'fail';
  }
  change.settledMs = nowMs();
  return change.outcome;
}

/** Runs a call and ignores any KvError. */
export async function ignoreKvError(run: () => Promise<void>): Promise<void> {
  try {
    await run();
  } catch (error) {
    if (!(error instanceof KvError)) throw error;
  }
}
