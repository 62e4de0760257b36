/**
 * Keeps the marks of a log few. Dropping a mark gives its entries the time of the next, so they end later.
 *
 * Invariant: the first and the last mark stay. The first is therefore reached in every log that is trimmed,
 * and its count corrects that of the ended entries if some were deleted by hand.
 */
import { longest, type Mark, RETENTION_STEPS, type Retention } from '../../layer_rules/log/log_head.ts';

/** Beyond this, entries that wait behind a longer retention than their own share coarser marks. */
const MAX_FINE_MARKS = 3 * RETENTION_STEPS;
/** A mark spans at most this share of its age, so that a shorter retention finds the old entries. */
const AGE_STEPS = 4;

export function thinned(marks: readonly Mark[], stored: Retention | undefined, nowMs: number): Mark[] {
  const common = stored ?? (marks.length > MAX_FINE_MARKS ? longest(marks) : undefined);
  const kept: Mark[] = [];
  for (const mark of marks) {
    const maxSpanMs = Math.min((common ?? mark).keepMs / RETENTION_STEPS, (nowMs - mark.ms) / AGE_STEPS);
    const isCovering = kept.length >= 2 && mark.ms - kept.at(-2)!.ms <= maxSpanMs;
    kept.push(isCovering ? { ...mark, ...longest([mark, kept.pop()]) } : mark);
  }
  return kept;
}
