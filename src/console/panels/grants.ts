/** Converts a role's grants, which are ranges, from and to what a person selects. */
import { type Key, type KeyName, keyOf } from '../bytes.ts';

export interface Grant extends KeyName {
  readonly permission: string;
  readonly end?: string;
  readonly endEncoding?: 'base64';
}

export interface Selection {
  readonly scope: 'prefix' | 'key' | 'range' | 'all';
  readonly key: Key;
  /** Of a range. Empty if it has no upper bound. */
  readonly end: Key;
}

export function selectionOf(grant: Grant): Selection {
  const key = keyOf(grant);
  if (grant.end === undefined) return { scope: 'key', key, end: '' };
  const end = keyOf({ key: grant.end, keyEncoding: grant.endEncoding });
  const prefixEnd = key
    .replace(/\xff+$/, '')
    .replace(/.$/s, (last) => String.fromCharCode(last.charCodeAt(0) + 1));
  return { scope: end !== prefixEnd ? 'range' : key === '' ? 'all' : 'prefix', key, end };
}

/** Returns the query parameters that select the keys. */
export function queryOf({ scope, key, end }: Selection): Record<string, string> {
  if (scope === 'all') return { prefixBase64: '' };
  if (scope !== 'range') return { [`${scope}Base64`]: btoa(key) };
  return { startBase64: btoa(key), ...(end !== '' && { endBase64: btoa(end) }) };
}
