/** Formats entries and watch events as text lines or JSON. */

import type { KeyEntry, WatchEvent } from '../../client/types/store_types.ts';
import { leaseText } from '../../wire/commands/lease_codec.ts';
import type { GlobalOptions } from '../endpoints.ts';
import { displayBytes, print, printJson } from '../terminal/output.ts';
import { type KeyFlags, shownKey, shownTuple } from './key_syntax.ts';
import { valueJson, valueText } from './rich_values.ts';

/** Formats an entry as a tab-separated key and value, or only the key if it has no value. */
export function entryLine({ key, value }: KeyEntry<Uint8Array | undefined>, flags: KeyFlags): string {
  const name = shownKey(key, flags);
  return value === undefined ? name : `${name}\t${valueText(value, name)}`;
}

export async function printEntries(
  entries: AsyncIterable<KeyEntry<Uint8Array | undefined>>,
  { json }: GlobalOptions,
  flags: KeyFlags,
): Promise<void> {
  for await (const entry of entries)
    if (json) printJson(entryJson(entry, flags));
    else print(entryLine(entry, flags));
}

/**
 * `leaseId` is hexadecimal, and `lease` is the same id in decimal, as a condition of `kvorum txn` reads it.
 */
export function entryJson(entry: KeyEntry<Uint8Array | undefined>, flags: KeyFlags): Record<string, unknown> {
  const { key, value, createRevision, modRevision, version, expiresAtMs, lease } = entry;
  const metadata = { createRevision, modRevision, version, expiresAtMs };
  return {
    key: shownTuple(key, flags) ?? displayBytes(key),
    ...valueJson(value),
    ...metadata,
    lease: lease?.toString(),
    leaseId: lease === undefined ? undefined : leaseText(lease),
  };
}

export function eventLine({ type, key, value, revision }: WatchEvent, flags: KeyFlags): string {
  const name = shownKey(key, flags);
  return `${revision}\t${type}\t${name}${value === undefined ? '' : `\t${valueText(value, name)}`}`;
}

export function eventJson(event: WatchEvent, flags: KeyFlags): Record<string, unknown> {
  const { type, key, value, revision, createRevision, version } = event;
  return {
    type,
    key: shownTuple(key, flags) ?? displayBytes(key),
    ...valueJson(value),
    revision,
    createRevision,
    version,
  };
}
