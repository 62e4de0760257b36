/** What a schema says against a value, in words: where it stands, what was given and what is allowed. */
import type { z } from 'zod';

const MAX_SHOWN_LENGTH = 200;

/** @param whole what the value as a whole is called */
export function describeIssue(issue: z.core.$ZodIssue, input: unknown, whole: string): string {
  let given: unknown = input;
  for (const step of issue.path) given = (given as Record<PropertyKey, unknown> | undefined)?.[step];
  const name = issue.path.map(String).join('.') || whole;
  if (issue.code === 'unrecognized_keys') return `${name} has no ${issue.keys.join(', ')}`;
  return `${name} is ${showValue(given)}, allowed: ${allowed(issue)}`;
}

/** A value as a message shows it: JSON where it can be said in JSON, and never long. */
function showValue(value: unknown): string {
  if (typeof value === 'number' || typeof value === 'bigint') return String(value);
  let text: string | undefined;
  try {
    text = JSON.stringify(value);
  } catch {
    // A circle, numbers of any size, or nested too deep: what is wrong with it is the caller's to say.
    text = `a value of type ${typeof value} that JSON cannot show`;
  }
  return clip(text ?? (value === undefined ? 'undefined' : `a ${typeof value}`), MAX_SHOWN_LENGTH);
}

export function clip(text: string, length: number): string {
  return text.length <= length ? text : `${text.slice(0, length)}...`;
}

function allowed(issue: z.core.$ZodIssue): string {
  switch (issue.code) {
    case 'too_small':
      return `at least ${issue.minimum}`;
    case 'too_big':
      return `at most ${issue.maximum}`;
    case 'invalid_value':
      return issue.values.map(String).join(', ');
    case 'invalid_type':
      return `a value of type ${issue.expected}`;
    default:
      return issue.message;
  }
}
