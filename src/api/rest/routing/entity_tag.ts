/**
 * Conditional requests (RFC 9110, section 13). A key's ETag is its mod revision.
 *
 * `If-Match` and `If-None-Match` turn a write into a compare-and-set. On a read, `If-None-Match` avoids
 * resending a value that the client has. `If-Match` compares strongly, so a weak tag never matches there.
 */
import * as z from 'zod';
import type { StoredRecord } from '../../../foundation/record.ts';
import type { Compare } from '../../../kv/model/command.ts';
import { HttpProblem } from './problem.ts';
import type { ParsedParams } from './route.ts';

const ANY = '*';
/** Each tag of a write becomes a compare that repeats the key. */
const MAX_TAGS = 100;
const TAG_LIST = /^[\s,]*(?:(?:W\/)?"[^"]*"\s*(?:,[\s,]*|$))*$/;
const TAG = /(W\/)?"([^"]*)"/g;
const REVISION = /^(?:0|[1-9]\d*)$/;
const NO_BYTES = new Uint8Array(0);
/** The revision of a key that does not exist. */
const MISSING = 0;

/** The revisions that a header names. Tags that cannot match are left out. */
type Tags = readonly number[] | typeof ANY;

export const CONDITIONS = {
  'if-match': z
    .string()
    .transform((text) => parseTags(text, 'strong'))
    .optional()
    .describe('Returns 412 unless the key has one of these ETags. `*` matches any existing key.'),
  'if-none-match': z
    .string()
    .transform((text) => parseTags(text, 'weak'))
    .optional()
    .describe(
      'If the key has one of these ETags, a read returns 304 and a write 412. `*` matches any existing key.',
    ),
};
export type Conditions = ParsedParams<typeof CONDITIONS>;

export const etagOf = (record: StoredRecord): string => formatEtag(record.modRevision);
export const formatEtag = (revision: number): string => `"${revision}"`;

/** @throws HttpProblem */
function parseTags(text: string, comparison: 'strong' | 'weak'): Tags {
  if (text.trim() === ANY) return ANY;
  if (!TAG_LIST.test(text))
    throw new HttpProblem(
      400,
      'invalid If-Match or If-None-Match header: expected quoted ETags, such as "7", or *',
    );
  return [...text.matchAll(TAG)]
    .filter(([, weak, tag = '']) => REVISION.test(tag) && (weak === undefined || comparison === 'weak'))
    .map(([, , tag]) => Number(tag))
    .filter(Number.isSafeInteger);
}

export const matches = (tags: Tags, revision: number): boolean =>
  tags === ANY ? revision !== MISSING : tags.includes(revision);

export interface WriteCondition {
  readonly compares: readonly Compare[];
  /** True if the write applies when a compare fails: that is how compares express "one of". */
  readonly isNegated: boolean;
}

/**
 * Converts the conditional headers to compares on a stored key. Returns undefined for an unconditional write.
 * @throws HttpProblem
 */
export function conditionOf(key: Uint8Array, headers: Conditions): WriteCondition | undefined {
  const { 'if-match': match, 'if-none-match': none } = headers;
  const compare = (result: '=' | '!=', number: number): Compare => ({
    target: 'modRevision',
    result,
    key,
    end: undefined,
    value: NO_BYTES,
    lease: 0n,
    number,
  });
  const noneOf = (revisions: readonly number[]): Compare[] => {
    if (revisions.length > MAX_TAGS)
      throw new HttpProblem(
        400,
        `too many ETags in a conditional write: ${revisions.length}, the limit is ${MAX_TAGS}`,
      );
    return revisions.map((revision) => compare('!=', revision));
  };
  const oneOf = (revisions: readonly number[]): WriteCondition =>
    revisions.length === 1
      ? { compares: [compare('=', revisions[0]!)], isNegated: false }
      : { compares: noneOf(revisions), isNegated: true };

  if (match === undefined && none === undefined) return undefined;
  if (typeof match === 'object') return oneOf(match.filter((revision) => !matches(none ?? [], revision)));
  if (none === ANY) return oneOf(match === ANY ? [] : [MISSING]);
  return { compares: noneOf([...(match === ANY ? [MISSING] : []), ...(none ?? [])]), isNegated: false };
}

/** @param record the key's current record, if it exists */
export function preconditionFailed(record: StoredRecord | undefined): HttpProblem {
  if (record === undefined) return new HttpProblem(412, 'key not found');
  return new HttpProblem(412, `precondition failed: the key is at revision ${record.modRevision}`, {
    etag: etagOf(record),
  });
}
