/**
 * Implements the public store's scans and watches as async iterables.
 *
 * Invariants:
 * - All pages of a scan are read at one revision.
 * - At most one page is prefetched.
 * - A watch ends normally when its signal aborts or the store closes. Any other end throws.
 */

import { KvError } from '../errors.ts';
import type { KvEvent } from '../kv/model/command.ts';
import { keyAfter, type MaybePromise, type StoredRecord } from '../record.ts';
import type { ScanPageRequest, ScanPageResponse } from '../wire/messages/messages.ts';
import { PageItems } from './page_items.ts';
import { keysOf } from './requests/key_range.ts';
import { checkRevision, type StoreLimits } from './requests/operations.ts';
import { readOptionsOf, scanPlan } from './requests/ranges.ts';
import type { Channel } from './types/channel.ts';
import type { ScanOptions, WatchOptions } from './types/store_types.ts';

const PAGE_RECORDS = 1_000;
const PAGE_BYTES = 1024 * 1024;

/** The store internals that scans and watches use. */
export interface StreamSource {
  readonly channel: Channel;
  readonly limits: StoreLimits;
  readonly seenRevision: number;
  readonly closeController: AbortController;
  checkOpen(): void;
  observeRevision(revision: number): void;
}

export function scanEntries<T>(
  source: StreamSource,
  options: ScanOptions,
  convert: (record: StoredRecord) => T,
): AsyncGenerator<T, void, undefined> {
  return new PageItems(scanPages(source, options), (record) => {
    source.checkOpen();
    return convert(record);
  });
}

async function* scanPages(
  source: StreamSource,
  options: ScanOptions,
): AsyncGenerator<readonly StoredRecord[], void, undefined> {
  source.checkOpen();
  const plan = scanPlan(options, source.limits.maxKeyBytes);
  const read = readOptionsOf(options, source.seenRevision);
  if (plan.range === undefined) return;
  let remaining = plan.limit;
  const pageLimit = (): number => Math.min(plan.recordsToRead(remaining), PAGE_RECORDS);
  let request: ScanPageRequest = {
    ...plan.range,
    ...read,
    reverse: plan.reverse,
    keysOnly: plan.keysOnly,
    limit: pageLimit(),
    maxBytes: PAGE_BYTES,
  };
  let nextPage: MaybePromise<ScanPageResponse> | undefined = source.channel.scan(request, options);
  while (nextPage !== undefined) {
    const page: ScanPageResponse = await nextPage;
    source.observeRevision(page.revision);
    const records = plan.select(page.records, remaining);
    remaining -= records.length;
    nextPage = undefined;
    const last = page.records.at(-1);
    if (page.more && remaining > 0 && last !== undefined) {
      request = { ...nextPageRequest(request, page, last.key), limit: pageLimit() };
      nextPage = source.channel.scan(request, options);
      // Prevent an unhandled rejection if the consumer stops early. Otherwise the error is thrown when the
      // page is awaited.
      if (nextPage instanceof Promise) nextPage.catch(() => {});
    }
    yield records;
  }
}

/**
 * Pins later pages to the first page's revision, so any node that has applied that revision can serve them.
 */
function nextPageRequest(
  request: ScanPageRequest,
  page: ScanPageResponse,
  last: Uint8Array,
): ScanPageRequest {
  const level = request.level === 'linearizable' ? 'sequential' : request.level;
  const { revision } = page;
  const pinned = { ...request, level, revision, minRevision: revision, atTimeMs: undefined };
  return request.reverse ? { ...pinned, end: last } : { ...pinned, start: keyAfter(last) };
}

export async function* watchEvents<T>(
  source: StreamSource,
  options: WatchOptions,
  convert: (event: KvEvent) => T,
): AsyncGenerator<T, void, undefined> {
  source.checkOpen();
  const watched = keysOf(options, source.limits.maxKeyBytes);
  if (watched === undefined) throw new KvError('INVALID_ARGUMENT', 'the watched range holds no key');
  const fromRevision = checkRevision(options.fromRevision, 'fromRevision');
  const { signal: closed } = source.closeController;
  // Derive a signal, because many watches listening to the store's would trigger Node's leak warning.
  const signal = AbortSignal.any(options.signal === undefined ? [closed] : [options.signal, closed]);
  if (signal.aborted) return;
  const { key: start, end = keyAfter(start) } = watched;
  const request = { start, end, fromRevision, prevKv: options.prevKv ?? false };
  // Skip revisions that this store has already seen, which a lagging node would deliver as new.
  const seen = fromRevision === 0 ? source.seenRevision : 0;
  try {
    for await (const batch of source.channel.watch(request, { signal, timeoutMs: options.timeoutMs })) {
      source.observeRevision(batch.revision);
      for (const event of batch.events) {
        if (signal.aborted) return;
        if (event.record.modRevision > seen) yield convert(event);
      }
    }
  } catch (error) {
    if (!signal.aborted) throw error;
  }
}
