/**
 * Scans on a reader thread. Each page is fetched on demand with a blocking call to the store's thread.
 *
 * Invariant: all pages of a scan are read at the same revision.
 */
import { rangeOf } from '../client/requests/key_range.ts';
import type { Key, KeyEntry } from '../client/types/store_types.ts';
import { KvError } from '../errors.ts';
import { keyAfter, type StoredRecord } from '../record.ts';
import type { ScanPageRequest } from '../wire/messages/messages.ts';
import type { ReaderLimits } from './mailbox.ts';
import type { MailboxClient } from './mailbox_client.ts';

export interface ReaderScanOptions {
  /** Inclusive lower bound. If `prefix` is also set, the scan starts at the greater of the two. */
  readonly start?: Key | undefined;
  /** Exclusive upper bound. */
  readonly end?: Key | undefined;
  readonly prefix?: Key | undefined;
  readonly reverse?: boolean | undefined;
  readonly limit?: number | undefined;
  readonly keysOnly?: boolean | undefined;
}

const PAGE_RECORDS = 500;
/** Sized so that a page fits the reply ring, unless individual values are large. */
const PAGE_BYTES = 64 * 1024;

/** Converts a record to a `KeyEntry` without copying. The caller must own the record's bytes. */
export function toKeyEntry(record: StoredRecord): KeyEntry {
  const { value, createRevision, modRevision, version, expiresAtMs, lease } = record;
  return {
    key: record.key.subarray(1),
    value,
    createRevision,
    modRevision,
    version,
    expiresAtMs: expiresAtMs === 0 ? undefined : expiresAtMs,
    lease: lease === 0n ? undefined : lease,
  };
}

/**
 * Returns a lazy scan iterator. Calls `revision` when iteration starts.
 * @throws KvError immediately for invalid options, or during iteration if a read fails.
 */
export function scanPages(
  client: MailboxClient,
  limits: ReaderLimits,
  options: ReaderScanOptions,
  revision: () => number,
): IterableIterator<KeyEntry> {
  const { limit = Number.POSITIVE_INFINITY } = options;
  if (!(limit >= 0) || (limit !== Number.POSITIVE_INFINITY && !Number.isSafeInteger(limit))) {
    throw new KvError('INVALID_ARGUMENT', `limit is ${limit}, allowed: whole numbers from 0`);
  }
  const range = rangeOf(options, limits.maxKeyBytes);
  return iterateEntries(client, limits.requestTimeoutMs, range, options, limit, revision);
}

function* iterateEntries(
  client: MailboxClient,
  timeoutMs: number,
  range: { readonly start: Uint8Array; readonly end: Uint8Array } | undefined,
  { reverse = false, keysOnly = false }: ReaderScanOptions,
  limit: number,
  revision: () => number,
): Generator<KeyEntry, void, undefined> {
  if (range === undefined || limit === 0) return;
  let left = limit;
  let request: ScanPageRequest = {
    ...range,
    level: 'eventual',
    minRevision: 0,
    revision: revision(),
    reverse,
    keysOnly,
    limit: 0,
    maxBytes: PAGE_BYTES,
  };
  for (;;) {
    const page = client.scan({ ...request, limit: Math.min(left, PAGE_RECORDS) }, timeoutMs);
    for (const record of page.records) yield toKeyEntry(record);
    left -= page.records.length;
    const last = page.records.at(-1);
    if (!page.more || left === 0 || last === undefined) return;
    request = reverse ? { ...request, end: last.key } : { ...request, start: keyAfter(last.key) };
  }
}
