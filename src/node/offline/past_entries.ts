/** Iterates over the keys under a prefix in an offline store, in key order, reading one page at a time. */

import { keyAfter } from '../../foundation/record.ts';
import { prefixEnd, storedKey, USER_SPACE_END, userKey } from '../../kv/model/keyspace.ts';
import type { OfflineStore } from './offline_store.ts';

const SCAN_OPTIONS = {
  revision: Number.MAX_SAFE_INTEGER,
  reverse: false,
  keysOnly: false,
  limit: 1024,
  maxBytes: 1024 * 1024,
} as const;

export interface PastEntry {
  readonly key: Uint8Array;
  readonly value: Uint8Array;
  readonly lease: bigint | undefined;
  /** Wall-clock milliseconds. */
  readonly expiresAtMs: number | undefined;
}

export async function* scanPrefix(
  { engine }: OfflineStore,
  prefix: Uint8Array,
): AsyncGenerator<PastEntry, void, undefined> {
  const first = storedKey(prefix);
  const end = prefixEnd(first) ?? USER_SPACE_END;
  for (let start: Uint8Array | undefined = first; start !== undefined; ) {
    const page = await engine.scan({ ...SCAN_OPTIONS, start, end });
    for (const { key, value, lease, expiresAtMs } of page.records) {
      yield {
        key: userKey(key),
        value,
        lease: lease === 0n ? undefined : lease,
        expiresAtMs: expiresAtMs === 0 ? undefined : expiresAtMs,
      };
    }
    const last = page.records.at(-1);
    start = page.more && last !== undefined ? keyAfter(last.key) : undefined;
  }
}
