/** Tells a caller what to use in place of an unknown option: a misspelled one, or another library's. */
import { findSimilarWord } from '../../foundation/wording/did_you_mean.ts';

/** A shorter name is one edit away from too many others. */
const MIN_MISSPELLED_LENGTH = 3;

/** Other libraries' names, in lower case and without `_` and `-`, and the names to use. */
const OTHER_NAMES: readonly (readonly [theirs: RegExp, ...ours: string[]])[] = [
  [/^(?!keep).*(ttl|expir|maxage)|^(ex|px|seconds)$/, 'ttlMs'],
  [/^(nx|ifnotexists)$/, 'ifAbsent'],
  [/^(revision|version|cas|etag)$/, 'ifRevision', 'fromRevision'],
  [/^(from|min)$/, 'start', 'gte', 'fromRevision'],
  [/^if$/, 'compare'],
  [/^(to|before)$/, 'lt'],
  [/^(start)?after$/, 'gt', 'delayMs'],
  [/^(starts?with|match)$/, 'prefix'],
  [/^(order|desc)/, 'reverse'],
  [/^(amount|delta)$/, 'by'],
  [/^(jobid|singletonkey)$/, 'id'],
  [/^(attempts|retries)$/, 'maxAttempts'],
  [/^tz$/, 'timeZone'],
  [/^pattern$/, 'cron', 'prefix'],
  [/^(host|url)s?$/, 'endpoints'],
  [/^(dir|directory|location)$/, 'path'],
];
/** What other libraries do with an option, and Kvorum with another call. */
const REMEDIES: readonly (readonly [theirs: RegExp, remedy: string])[] = [
  [/^(db|namespace|keyprefix)$/, 'to keep keys apart, use store.withPrefix'],
  [/^(xx|nx|if.*|overwrite)$/, 'for a conditional write, use txn with compare'],
  [/^(offset|skip|cursor)$/, 'use gt to continue after a key, or page with a cursor'],
  [/encoding$/, 'to convert values, give the store a codec, such as jsonCodec()'],
];

const normalized = (name: string): string => name.toLowerCase().replaceAll(/[_-]/g, '');

/** Returns the end of the message that refuses `name`, for a call that has the options `known`. */
export function hintFor(name: string, known: readonly string[]): string {
  const word = normalized(name);
  const ours = OTHER_NAMES.filter(([theirs]) => theirs.test(word)).flatMap(([, ...names]) => names);
  const meant =
    known.find((one) => normalized(one) === word) ??
    ours.find((one) => known.includes(one)) ??
    (name.length < MIN_MISSPELLED_LENGTH ? undefined : findSimilarWord(name, known));
  if (meant !== undefined) return `: use ${meant}${meant.endsWith('Ms') ? ', in milliseconds' : ''}`;
  const remedy = REMEDIES.find(([theirs]) => theirs.test(word))?.[1];
  return `, allowed: ${known.join(', ') || 'none'}${remedy === undefined ? '' : `; ${remedy}`}`;
}
