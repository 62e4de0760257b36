/** What single values tell about the transform that has made them. */
import { typeName } from '../../../client/codecs.ts';
import {
  groupsOf,
  isAlike,
  isContainer,
  isSame,
  type Path,
  partOf,
  partsOf,
  patternOf,
} from '../record_parts.ts';

/** The years 2001 to 2286. */
const FIRST_SECOND = 1e9;
const LAST_SECOND = 1e10;

/** Whether a transform has left nothing of a value, as a fallback or a second rounding does. */
export const isErased = (before: unknown, after: unknown): boolean =>
  Boolean(before) && !after && (after === null || after === undefined || typeof after === typeof before);

/** A value of the same type that trimming or a lower bound leaves alone, and a change of unit does not. */
export const unitOf = (like: unknown): unknown =>
  typeof like === 'number' ? 1 : typeof like === 'string' ? '1' : like;

/** Returns the milliseconds of a value that may be a reading of the clock, and NaN for any other. */
export function timeOf(value: unknown): number {
  if (typeName(value) === 'Date') return Number(value);
  const number = ['string', 'number', 'bigint'].includes(typeof value) ? Number(value) : Number.NaN;
  if (number >= FIRST_SECOND && number < LAST_SECOND) return number * 1_000;
  if (number >= FIRST_SECOND * 1_000 && number < LAST_SECOND * 1_000) return number;
  return typeof value === 'string' && /\b2\d{3}\b/.test(value) ? Date.parse(value) : Number.NaN;
}

export const textOf = (value: unknown): unknown =>
  typeName(value) === 'Date' ? (value as Date).toJSON() : typeof value === 'object' ? value : String(value);

/** Whether a value says the same as before, in another letter case or type. */
export function isRespelt(before: unknown, after: unknown): boolean {
  if (typeof before !== 'string') return isSame(before, after);
  if (typeName(after) === 'Date') return Date.parse(before) === Number(after);
  if (typeof after === 'number') return Number(before) === after;
  if (typeof after === 'boolean') return before.trim().toLowerCase() === String(after);
  return typeof after === 'string' && before.trim().toLowerCase() === after.trim().toLowerCase();
}

export const leavesIn = (value: unknown, path: Path = []): { path: Path; value: unknown }[] =>
  isContainer(value)
    ? partsOf(value).flatMap(([name, part]) => leavesIn(part, [...path, name]))
    : [{ path, value }];

/** Groups the leaves of a value by their `patternOf`. */
export const columnsOf = (value: unknown) => groupsOf(leavesIn(value), ({ path }) => patternOf(path));

/**
 * Compares the outputs of two passes, between which the clock may have ticked.
 * @param later Repeats the pass of `b` after that of `a`. An amount that looks like a time is the same there.
 */
export function isSameButForTimes(a: unknown, b: unknown, later: unknown): boolean {
  if (!isAlike(a, b)) return isSame(a, b) || (timeOf(a) > 0 && timeOf(b) > 0 && !isSame(b, later));
  const parts = partsOf(a);
  return (
    parts.length === partsOf(b as object).length &&
    parts.every(([name, part]) => isSameButForTimes(part, partOf(b, name), partOf(later, name)))
  );
}

/** Returns the paths of the times that a pass has moved forward. */
export function renewedTimes(before: unknown, after: unknown, path: Path = []): Path[] {
  if (!isAlike(before, after)) return timeOf(after) > timeOf(before) ? [path] : [];
  return partsOf(before).flatMap(([name, part]) => renewedTimes(part, partOf(after, name), [...path, name]));
}
