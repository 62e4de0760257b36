/** Converts a role's grants, which are ranges, from and to what a person selects. */
import { below } from '../../foundation/encoding/tuple_layout.ts';
import { type Key, type KeyName, keyOf, looksLikeTuple, parseKey, tupleParts } from '../bytes.ts';

export interface Grant extends KeyName {
  readonly permission: string;
  readonly end?: string;
  readonly endEncoding?: 'base64';
}

export interface Selection {
  /** `tuples` is what the clients mean by a tuple as a prefix: the longer tuples. */
  readonly scope: 'prefix' | 'tuples' | 'key' | 'range' | 'all';
  readonly key: Key;
  /** Of a range. Empty if it has no upper bound. */
  readonly end: Key;
}

export function selectionOf(grant: Grant): Selection {
  const key = keyOf(grant);
  if (grant.end === undefined) return { scope: 'key', key, end: '' };
  return selectionOfRange(key, keyOf({ key: grant.end, keyEncoding: grant.endEncoding }));
}

/** @throws Error */
export function typedSelection(scope: Selection['scope'], key: string, end: string): Selection {
  const isTuples = scope === 'prefix' && looksLikeTuple(key);
  return { scope: isTuples ? 'tuples' : scope, key: parseKey(key), end: parseKey(end) };
}

export function selectionOfRange(key: Key, end: Key): Selection {
  const tuple = key.slice(0, -1);
  if (key === below(tuple).start && end === below(tuple).end && tupleParts(tuple))
    return { scope: 'tuples', key: tuple, end };
  const prefixEnd = key
    .replace(/\xff+$/, '')
    .replace(/.$/s, (last) => String.fromCharCode(last.charCodeAt(0) + 1));
  return { scope: end !== prefixEnd ? 'range' : key === '' ? 'all' : 'prefix', key, end };
}

/** Returns the query parameters that select the keys. */
export function queryOf({ scope, key, end }: Selection): Record<string, string> {
  if (scope === 'all') return { prefixBase64: '' };
  if (scope === 'tuples') return { startBase64: btoa(below(key).start), endBase64: btoa(below(key).end) };
  if (scope !== 'range') return { [`${scope}Base64`]: btoa(key) };
  return { startBase64: btoa(key), ...(end !== '' && { endBase64: btoa(end) }) };
}
