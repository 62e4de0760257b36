/** A time to live is `ttl` in a query and `ttlMs` in a JSON body. Each place takes the other name too. */
import { parseDurationMs } from '../../../foundation/durations.ts';
import { invalidArgument } from '../../../foundation/errors.ts';
import { fieldsOf } from '../../../foundation/is_object.ts';
import { describeIssue } from '../../../foundation/schema_issues.ts';
import { Warnings } from '../../../foundation/warnings.ts';
import { wholeNumber } from './components.ts';

const warnings = new Warnings('KVORUM_AMBIGUOUS_TIME');

/** Every route with the parameter `ttl` takes the name that JSON bodies use too. */
export const TTL_MS_QUERY = { ttlMs: wholeNumber.optional().describe('Replaces `ttl`, in milliseconds.') };

/**
 * Moves `ttlMs` to `ttl`, where the handlers read it. As in a body, a `ttlMs` of 0 counts as absent.
 * @throws KvError INVALID_ARGUMENT
 */
export function renameTtlMs(query: URLSearchParams | Map<string, string>, strict: boolean | undefined): void {
  const text = query.get('ttlMs') ?? undefined;
  if (text === undefined) return;
  if (strict && query.has('ttl')) throw invalidArgument('specify either ttl or ttlMs, not both');
  query.delete('ttlMs');
  if (text === '0') return;
  const { data, error } = wholeNumber.safeParse(text);
  if (query.has('ttl')) warnings.warnOnce('ttl', 'a request has both ttl and ttlMs, so ttlMs is ignored');
  else if (error === undefined) query.set('ttl', String(data));
  else throw invalidArgument(describeIssue(error.issues[0]!, text, 'ttlMs'));
}

/** Describes a field `ttlMs` whose object passes through `withTtlMs`. */
export const OR_TTL = 'Or give `ttl`, a duration such as `30s`.';

/**
 * Accepts `ttl`, the name in query strings, for the field `ttlMs` of a JSON object. Returns any other input
 * unchanged, so that its schema and the rules for unknown fields judge it.
 * @throws KvError INVALID_ARGUMENT
 */
export function withTtlMs(input: unknown): unknown {
  const { ttl, ttlMs } = fieldsOf(input);
  const isGiven = ttl !== 0 && (typeof ttl === 'string' || typeof ttl === 'number');
  if (!isGiven || ttlMs !== undefined) return input;
  const { ttl: _, ...others } = fieldsOf(input);
  return { ...others, ttlMs: parseDurationMs('ttl', String(ttl)) };
}
