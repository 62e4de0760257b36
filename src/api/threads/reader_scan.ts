/**
 * Scans on a reader thread. Each page is fetched on demand with a blocking call to the store's thread.
 *
 * Invariant: all pages of a scan are read at the same revision.
 */
import { KnownOptions } from '../../client/requests/known_options.ts';
import { SCAN_VIEW, SELECTION } from '../../client/requests/option_names.ts';
import { readArguments, type ScanPlan, scanPlan } from '../../client/requests/ranges.ts';
import type { Key, KeyEntry, KeySelection, ScanView } from '../../client/types/store_types.ts';
import { keyAfter, type StoredRecord } from '../../foundation/record.ts';
import type { ScanPageRequest } from '../../wire/messages/messages.ts';
import type { ReaderLimits } from './mailbox.ts';
import type { MailboxClient } from './mailbox_client.ts';

export interface ReaderScanOptions extends KeySelection, ScanView {}
export type ReaderScanArguments =
  | [options?: ReaderScanOptions | Key | undefined]
  | [prefix: Key, options: Omit<ReaderScanOptions, 'key' | 'prefix'>];

const SCAN_OPTIONS = new KnownOptions<ReaderScanOptions>("a reader's scan", { ...SELECTION, ...SCAN_VIEW });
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
  args: ReaderScanArguments,
  revision: () => number,
): IterableIterator<KeyEntry> {
  const options = readArguments<ReaderScanOptions>(SCAN_OPTIONS, args, limits.strict);
  return iterateEntries(client, limits.requestTimeoutMs, scanPlan(options, limits.maxKeyBytes), revision);
}

function* iterateEntries(
  client: MailboxClient,
  timeoutMs: number,
  { range, reverse, keysOnly, limit, select, recordsToRead }: ScanPlan,
  revision: () => number,
): Generator<KeyEntry, void, undefined> {
  if (range === undefined) return;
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
    const page = client.scan({ ...request, limit: Math.min(recordsToRead(left), PAGE_RECORDS) }, timeoutMs);
    const records = select(page.records, left);
    // Copy the key before the caller owns it.
    const lastKey = page.records.at(-1)?.key;
    const last = lastKey && new Uint8Array(lastKey);
    for (const record of records) yield toKeyEntry(record);
    left -= records.length;
    if (!page.more || left === 0 || last === undefined) return;
    request = reverse ? { ...request, end: last } : { ...request, start: keyAfter(last) };
  }
}
