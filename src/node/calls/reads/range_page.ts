/**
 * Reads one page of a range, for callers that stream large ranges with bounded memory.
 *
 * Invariants:
 * - Returned records are copies.
 * - Pages requested at the first page's revision form a consistent snapshot.
 */

import { keyAfter } from '../../../foundation/record.ts';
import { needsNoValues, RangeCollector, scansReverse } from '../../../kv/ranges/range_collector.ts';
import type { CallOptions, Service } from '../../../service/service.ts';
import type { RangePageRequest, RangePageResponse } from '../../../wire/messages/messages.ts';

const PAGE_RECORDS = 1_000;
const PAGE_BYTES = 256 * 1024;

export async function readRangePage(
  reads: Pick<Service, 'scan'>,
  request: RangePageRequest,
  options?: CallOptions,
): Promise<RangePageResponse> {
  const { key, end, level, revision, minRevision, atTimeMs } = request;
  const reverse = scansReverse(request);
  const keysOnly = needsNoValues(request);
  const scanRequest = { level, revision, minRevision, atTimeMs, start: key, end, reverse, keysOnly };
  const limit = request.limit === 0 ? PAGE_RECORDS : Math.min(request.limit, PAGE_RECORDS);
  const response = reads.scan({ ...scanRequest, limit, maxBytes: PAGE_BYTES }, options);
  // Avoid awaiting a synchronous result: its records are valid only in this turn.
  const { records, more, revision: shown } = response instanceof Promise ? await response : response;
  const collector = new RangeCollector({ ...request, limit: 0, counted: false }, Number.POSITIVE_INFINITY);
  for (const record of records) collector.add(record);
  const last = more ? records.at(-1)?.key : undefined;
  const rest = last && (reverse ? { key, end: new Uint8Array(last) } : { key: keyAfter(last), end });
  return { revision: shown, seen: records.length, records: collector.finish().records, rest };
}
