/**
 * JSON values and their canonical text. Two values are equal exactly when their canonical texts are equal.
 *
 * Invariants:
 * - Object keys are sorted, so their order does not matter.
 * - Negative zero equals 0.
 * - Values nested deeper than `MAX_DEPTH` are invalid and have no canonical text. The same goes for unsafe
 *   integers, because two different ones could parse to the same double.
 */

/** A JSON value, as in the events of a history and the states of a `Model`. */
export type JsonValue =
  null | boolean | number | string | readonly JsonValue[] | { readonly [name: string]: JsonValue };

export const MAX_DEPTH = 64;

/** Returns the reason why `value` cannot be compared exactly, or undefined if it can. */
export function valueProblem(value: unknown, depth = 0): string | undefined {
  if (value === null || typeof value === 'string' || typeof value === 'boolean') return undefined;
  if (typeof value === 'number') {
    if (!Number.isFinite(value)) return 'a number that is not finite';
    if (Number.isInteger(value) && !Number.isSafeInteger(value))
      return `the number ${value} is too large to be exact: write it as a string`;
    return undefined;
  }
  if (typeof value !== 'object') return `a value of type ${typeof value}, which JSON does not have`;
  if (depth >= MAX_DEPTH) return `a value nested deeper than ${MAX_DEPTH}`;
  for (const part of Object.values(value)) {
    const problem = valueProblem(part, depth + 1);
    if (problem !== undefined) return problem;
  }
  return undefined;
}

/** Returns the canonical text of a value that passes `valueProblem`. */
export function canonical(value: JsonValue): string {
  if (value === null || typeof value !== 'object') return JSON.stringify(value === 0 ? 0 : value);
  if (isList(value)) return `[${value.map(canonical).join(',')}]`;
  const names = Object.keys(value).sort();
  return `{${names.map((name) => `${JSON.stringify(name)}:${canonical(value[name]!)}`).join(',')}}`;
}

export function isList(value: JsonValue): value is readonly JsonValue[] {
  return Array.isArray(value);
}

export function isObject(value: JsonValue): value is { readonly [name: string]: JsonValue } {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}

/** Formats a value for display: its canonical text, truncated to `maxLength`. */
export function formatValue(value: JsonValue, maxLength = 40): string {
  const text = canonical(value);
  return text.length <= maxLength ? text : `${text.slice(0, maxLength - 3)}...`;
}
