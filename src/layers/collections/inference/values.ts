/**
 * Heuristics on single values, with which this folder guesses what a schema has done to a field.
 *
 * For example:
 * - If a run of the schema turns `' Tea'` into `'tea'`, it has only normalized the value (`isRespelt`).
 * - If it turns a stored 5 into 0, data may be lost (`isErased`). A schema that rounds grams to whole
 *   kilograms does that when it runs again on its own output.
 * - If it produces 1,700,000,000, that may be a timestamp which it has just generated (`timeOf`).
 */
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

/** The Unix times, in seconds, that count as a reading of the clock: the years 2001 to 2286. */
const FIRST_SECOND = 1e9;
const LAST_SECOND = 1e10;

/**
 * Whether a run of the schema has turned a truthy value into 0, '', false, null or undefined. That suggests
 * lost data. For example, a fallback (zod's `catch`) turns a stored `Date` into null, or a schema that rounds
 * grams to whole kilograms turns a stored 5 into 0.
 */
export const isErased = (before: unknown, after: unknown): boolean =>
  Boolean(before) && !after && (after === null || after === undefined || typeof after === typeof before);

/**
 * Returns 1 if `like` is a number, and '1' if it is a string. The caller runs the schema on this test value,
 * to learn why the schema has turned a stored value into 0 or ''. A harmless transform, such as trimming or
 * `Math.max(0, n)`, leaves the 1 unchanged. A change of unit, such as from grams to kilograms, does not.
 */
export const unitOf = (like: unknown): unknown =>
  typeof like === 'number' ? 1 : typeof like === 'string' ? '1' : like;

/** Returns the Unix time in milliseconds if the value looks like a time, and NaN otherwise. */
export function timeOf(value: unknown): number {
  if (typeName(value) === 'Date') return Number(value);
  const number = ['string', 'number', 'bigint'].includes(typeof value) ? Number(value) : Number.NaN;
  if (number >= FIRST_SECOND && number < LAST_SECOND) return number * 1_000;
  if (number >= FIRST_SECOND * 1_000 && number < LAST_SECOND * 1_000) return number;
  return typeof value === 'string' && /\b2\d{3}\b/.test(value) ? Date.parse(value) : Number.NaN;
}

export const textOf = (value: unknown): unknown =>
  typeName(value) === 'Date' ? (value as Date).toJSON() : typeof value === 'object' ? value : String(value);

/** Whether two values mean the same, and differ at most in letter case, outer spaces or type ('5' and 5). */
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

/**
 * Groups the primitive values within `value` by their path, ignoring list positions. For
 * `[{ price: 1 }, { price: 2 }]`, both prices form one group, like a column of a table.
 */
export const columnsOf = (value: unknown) => groupsOf(leavesIn(value), ({ path }) => patternOf(path));

/**
 * Whether `a` and `b`, two outputs of a schema, are equal except for times that the schema reads from the
 * clock, such as `updatedAt: Date.now()`.
 * @param later A third output, made after `a` from the same input as `b`. It shows which values come from the
 *   clock: they differ between `b` and `later`. A number that only looks like a time, such as a size of 2e9
 *   bytes, is the same in both, and so is not exempt.
 */
export function isSameButForTimes(a: unknown, b: unknown, later: unknown): boolean {
  if (!isAlike(a, b)) return isSame(a, b) || (timeOf(a) > 0 && timeOf(b) > 0 && !isSame(b, later));
  const parts = partsOf(a);
  return (
    parts.length === partsOf(b as object).length &&
    parts.every(([name, part]) => isSameButForTimes(part, partOf(b, name), partOf(later, name)))
  );
}

/** Returns the paths of the times that are later in `after`, a schema's output, than in `before`. */
export function renewedTimes(before: unknown, after: unknown, path: Path = []): Path[] {
  if (!isAlike(before, after)) return timeOf(after) > timeOf(before) ? [path] : [];
  return partsOf(before).flatMap(([name, part]) => renewedTimes(part, partOf(after, name), [...path, name]));
}
