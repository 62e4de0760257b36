/**
 * ETag support. A key's ETag is its mod revision.
 *
 * `If-Match` and `If-None-Match` turn a write into a compare-and-set. On a read, `If-None-Match` avoids
 * resending a value that the client has.
 */
import * as z from 'zod';
import type { Compare } from '../../../kv/model/command.ts';
import type { StoredRecord } from '../../../record.ts';
import { HttpProblem } from './problem.ts';
import type { ParsedParams } from './route.ts';

const ANY = '*';
const NO_BYTES = new Uint8Array(0);

const oneTag = z.string().transform(parseEtag);

/** Conditional headers for writes. */
export const WRITE_CONDITIONS = {
  'if-match': oneTag
    .optional()
    .describe('Writes only if the key has this entity tag; `*`: only if it exists.'),
  'if-none-match': oneTag.optional().describe('`*`: writes only if the key does not exist.'),
};

/** The conditional header for reads. */
export const READ_CONDITIONS = {
  'if-none-match': z
    .string()
    .optional()
    .describe('Entity tags that the client has: answers 304 for one of them.'),
};

export const etagOf = (record: StoredRecord): string => formatEtag(record.modRevision);
export const formatEtag = (revision: number): string => `"${revision}"`;

/** @throws HttpProblem */
function parseEtag(text: string): number | typeof ANY {
  if (text === ANY) return ANY;
  const revision = Number(/^"(\d+)"$/.exec(text.trim())?.[1]);
  if (Number.isSafeInteger(revision)) return revision;
  throw new HttpProblem(400, 'If-Match and If-None-Match take one entity tag of this store, or *');
}

/**
 * Converts the conditional headers to a compare on a stored key. Returns undefined for an unconditional
 * write.
 * @throws HttpProblem
 */
export function conditionOf(
  key: Uint8Array,
  headers: ParsedParams<typeof WRITE_CONDITIONS>,
): Compare | undefined {
  const { 'if-match': match, 'if-none-match': none } = headers;
  if (match !== undefined && none !== undefined)
    throw new HttpProblem(400, 'a write has either If-Match or If-None-Match');
  const tag = match ?? none;
  if (tag === undefined) return undefined;
  // A key that does not exist has revision 0.
  const [number, equal] = tag === ANY ? [0, match === undefined] : [tag, match !== undefined];
  const result = equal ? '=' : '!=';
  return { target: 'modRevision', result, key, end: undefined, value: NO_BYTES, lease: 0n, number };
}

export function matchesEtag(tags: string | undefined, record: StoredRecord): boolean {
  return tags === ANY || (tags?.split(',').some((tag) => tag.trim() === etagOf(record)) ?? false);
}
