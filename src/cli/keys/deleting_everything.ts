/**
 * The question that a terminal's user must answer before a command deletes every key.
 *
 * Invariants:
 * - The effect counts, not the spelling: ranges that together hold every key of the store are asked about.
 * - Without a terminal nothing is read or asked. An empty prefix then needs `yes`, because it may come from
 *   an unset variable.
 */
import { rangeOf } from '../../client/requests/key_range.ts';
import type { KeyBounds, ScanOptions, Store } from '../../client/types/store_types.ts';
import { KvError } from '../../foundation/errors.ts';
import { compareKeys } from '../../foundation/record.ts';
import { storedKey, USER_SPACE_END, USER_SPACE_START, userKey } from '../../kv/model/keyspace.ts';
import { canPrompt, isConfirmed } from '../terminal/input.ts';

export const YES_OPTION = ['--yes', 'do not ask on a terminal before deleting every key'] as const;

/** @throws KvError CANCELLED if the user declines, INVALID_ARGUMENT */
export async function confirmDeleting(
  store: Store,
  ranges: readonly KeyBounds[],
  { yes, all }: { readonly yes?: boolean; readonly all?: boolean },
): Promise<void> {
  if (yes && ranges.length === 0)
    throw new KvError('INVALID_ARGUMENT', '--yes applies only to deleting a prefix, a range or all keys');
  if (!yes && !all && !canPrompt() && ranges.some(({ prefix }) => prefix?.length === 0))
    throw new KvError('INVALID_ARGUMENT', 'the prefix is empty; add --yes to delete every key');
  if (yes || ranges.length === 0 || !canPrompt() || !(await holdEveryKey(store, ranges))) return;
  if (!(await isConfirmed('This deletes every key in the store. Continue?')))
    throw new KvError('CANCELLED', 'nothing was deleted');
}

/** Skips from range to range in search of a key outside them, with one read for each. */
async function holdEveryKey(store: Store, bounds: readonly KeyBounds[]): Promise<boolean> {
  const ranges = bounds.flatMap((one) => rangeOf(one, { maxKeyBytes: Number.MAX_SAFE_INTEGER }) ?? []);
  const endAround = (key: Uint8Array): Uint8Array | undefined =>
    ranges.find(({ start, end }) => compareKeys(start, key) <= 0 && compareKeys(key, end) < 0)?.end;
  let from = endAround(USER_SPACE_START) ?? USER_SPACE_START;
  try {
    while (compareKeys(from, USER_SPACE_END) < 0) {
      const next = await firstKey(store, { start: userKey(from) });
      if (next === undefined) break;
      const end = endAround(storedKey(next));
      if (end === undefined) return false;
      from = end;
    }
  } catch (error) {
    // A user who may not look outside the ranges can still delete inside them.
    if (error instanceof KvError && error.code === 'PERMISSION_DENIED') return false;
    throw error;
  }
  return from !== USER_SPACE_START;
}

export async function firstKey(store: Store, options: ScanOptions): Promise<Buffer | undefined> {
  for await (const { key } of store.scan({ ...options, limit: 1, keysOnly: true })) return Buffer.from(key);
  return undefined;
}
