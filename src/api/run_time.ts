/** The date of a job, as a URL or a command line spells it. */
import { dateOf } from '../client/stored_value.ts';
import { invalidArgument } from '../foundation/errors.ts';
import { MAX_DURATION_MS } from '../layer_rules/queue/job_keys.ts';

/**
 * Rejects Unix seconds, and a time without its zone.
 * @throws KvError INVALID_ARGUMENT
 */
export function parseRunTime(name: string, text: string): Date {
  // A query parser turns the `+` of a zone into a space.
  const date = /^[1-9]\d{11,12}$/.test(text) ? new Date(Number(text)) : dateOf(text.replace(' ', '+'));
  if (date !== undefined && Number(date) >= 0 && Number(date) <= MAX_DURATION_MS) return date;
  throw invalidArgument(
    `${name} is ${JSON.stringify(text)}, allowed: a time with its zone (2026-05-01T12:00Z) or Unix milliseconds, from 1970 to 2285`,
  );
}
