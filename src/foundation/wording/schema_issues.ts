/** Formats a schema validation issue with its path, the actual value and the allowed values. */
import type { z } from 'zod';
import { shortened } from '../errors.ts';

const MAX_EXCERPT_LENGTH = 200;

/** @param rootName The name to use for an issue about the root value. */
export function describeIssue(issue: z.core.$ZodIssue, input: unknown, rootName: string): string {
  let actual: unknown = input;
  for (const step of issue.path) actual = (actual as Record<PropertyKey, unknown> | undefined)?.[step];
  const name = shortened(issue.path.map(String).join('.'), MAX_EXCERPT_LENGTH) || rootName;
  if (issue.code === 'unrecognized_keys')
    return `${name} has no field ${shortened(issue.keys.join(', '), MAX_EXCERPT_LENGTH)}`;
  return `${name} is ${actual === undefined ? 'missing' : showValue(actual)}, allowed: ${describeAllowed(issue)}`;
}

/** Formats a value for an error message, as truncated JSON where possible. */
export function showValue(value: unknown): string {
  if (typeof value === 'number' || typeof value === 'bigint') return String(value);
  let text: string | undefined;
  try {
    // Clip before copying: the value may be a whole request.
    text = JSON.stringify(value, (_, part: unknown) =>
      typeof part === 'string' ? part.slice(0, MAX_EXCERPT_LENGTH) : part,
    );
  } catch {
    // The value is circular, contains a BigInt or is nested too deeply. The caller reports the actual
    // problem.
    text = `a value of type ${typeof value} that JSON cannot represent`;
  }
  return shortened(text ?? (value === undefined ? 'undefined' : `a ${typeof value}`), MAX_EXCERPT_LENGTH);
}

const describeMember = (issue: z.core.$ZodIssue): string =>
  describeAllowed(issue) + (issue.path.length === 0 ? '' : ` in ${issue.path.map(String).join('.')}`);

function describeAllowed(issue: z.core.$ZodIssue): string {
  switch (issue.code) {
    case 'too_small':
      return `at least ${issue.minimum}`;
    case 'too_big':
      return `at most ${issue.maximum}`;
    case 'invalid_value':
      return issue.values.map(String).join(', ');
    case 'invalid_type':
      return `a value of type ${issue.expected === 'record' ? 'object' : issue.expected}`;
    case 'invalid_union': {
      // A discriminated union reports no members, so its schema lists them in its message.
      const members = issue.errors.flatMap((issues) => issues.slice(0, 1)).map(describeMember);
      return [...new Set(members)].join(' or ') || issue.message;
    }
    default:
      return issue.message;
  }
}
