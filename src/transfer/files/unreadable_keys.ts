/** Finds the keys at which an export has met damage. It uses the caller's own reads, and so its rights. */
import type { Store } from '../../client/types/store_types.ts';
import { hasCode, type KvError } from '../../foundation/errors.ts';
import { keyAfter } from '../../foundation/record.ts';
import {
  keyListText,
  MAX_NAMED_KEYS,
  quotedKey,
  withSalvageAdvice,
} from '../../foundation/wording/salvage_advice.ts';

const PAGE_KEYS = 256;

interface KeyPage {
  readonly entries: readonly { readonly key: Uint8Array }[];
}

/** @param view The exported keys. Names are relative to it, after `prefix`. */
export async function withUnreadableKeys(error: KvError, view: Store, prefix = ''): Promise<KvError> {
  const names: string[] = [];
  const nameOf = (key: Uint8Array): string => quotedKey(Buffer.concat([Buffer.from(prefix), key]));
  let last: Uint8Array | undefined;
  // The pages shrink towards each damaged key, and grow again after it.
  for (let limit = PAGE_KEYS; names.length < MAX_NAMED_KEYS;) {
    const from = last === undefined ? {} : { start: keyAfter(last) };
    let page: KeyPage | undefined = await unlessCorrupt(view.range({ ...from, limit }));
    if (page === undefined && limit > 1) {
      limit /= 2;
      continue;
    }
    if (page === undefined) {
      page = await unlessCorrupt(view.range({ ...from, limit, keysOnly: true }));
      if (page === undefined)
        names.push(last === undefined ? 'some of the first' : `some after ${nameOf(last)}`);
      for (const { key } of page?.entries ?? [])
        if ((await unlessCorrupt(view.get(key))) === undefined) names.push(nameOf(key));
    } else limit = Math.min(PAGE_KEYS, 2 * limit);
    last = page?.entries.at(-1)?.key;
    if (last === undefined) break;
  }
  return withSalvageAdvice(error, keyListText(names));
}

function unlessCorrupt<T>(read: Promise<T>): Promise<T | undefined> {
  return read.catch((error: unknown) => {
    if (!hasCode(error, 'CORRUPT')) throw error;
    return undefined;
  });
}
