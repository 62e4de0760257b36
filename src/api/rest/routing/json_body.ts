/** Parses JSON request bodies and validates them against a schema. */
import type { z } from 'zod';
import { KvError } from '../../../errors.ts';
import { describeIssue } from '../../../foundation/schema_issues.ts';
import { HttpProblem } from './problem.ts';

/** Maximum JSON nesting depth. It exceeds what the deepest valid transaction needs. */
const MAX_DEPTH = 100;
/** A lenient decoder replaces invalid bytes, so different keys would become one. */
const STRICT_UTF8 = new TextDecoder('utf-8', { fatal: true });
const BODY_LABEL = 'the body';

/** @throws HttpProblem, KvError INVALID_ARGUMENT */
export function jsonBody<T>(bytes: Buffer, schema: z.ZodType<T>): T {
  const json = parseJson(bytes);
  checkValues(json);
  const result = schema.safeParse(json);
  if (result.success) return result.data;
  throw new KvError('INVALID_ARGUMENT', describeIssue(result.error.issues[0]!, json, BODY_LABEL));
}

function parseJson(bytes: Buffer): unknown {
  try {
    return JSON.parse(STRICT_UTF8.decode(bytes));
  } catch (error) {
    throw new HttpProblem(400, `${BODY_LABEL} is no JSON: ${error instanceof Error ? error.message : ''}`);
  }
}

/**
 * Rejects deeply nested bodies, which would overflow the stack in the recursive schemas, and lone surrogates,
 * which UTF-8 cannot encode.
 */
function checkValues(body: unknown): void {
  let values = [body];
  for (let level = 0; values.length > 0; level++) {
    if (level > MAX_DEPTH)
      throw new KvError('INVALID_ARGUMENT', `${BODY_LABEL} has more than ${MAX_DEPTH} levels`);
    if (values.some((value) => typeof value === 'string' && !value.isWellFormed()))
      throw new KvError('INVALID_ARGUMENT', `${BODY_LABEL} holds half a character, such as a cut emoji`);
    values = values.flatMap((value) =>
      typeof value === 'object' && value !== null ? Object.values(value) : [],
    );
  }
}
