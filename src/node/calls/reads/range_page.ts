/**
 * One page of a range of any size: for readers that take a range as they can pass it on, and hold no more of it.
 *
 * Invariants: records are copies; all pages that are asked for at the first one's revision show one state.
 */

import { RangeCollector } from '../../../kv/ranges/range_collector.ts';
import { feedsReverse, needsNoValues } from '../../../kv/ranges/range_selection.ts';
import { keyAfter } from '../../../record.ts';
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
  const reverse = feedsReverse(request);
  const keysOnly = needsNoValues(request);
  const asked = { level, revision, minRevision, atTimeMs, start: key, end, reverse, keysOnly };
  const limit = request.limit === 0 ? PAGE_RECORDS : Math.min(request.limit, PAGE_RECORDS);
  const answer = reads.scan({ ...asked, limit, maxBytes: PAGE_BYTES }, options);
  // Records that come at once are valid for this turn only.
  const { records, more, revision: shown } = answer instanceof Promise ? await answer : answer;
  const collector = new RangeCollector({ ...request, limit: 0, counted: false }, Number.POSITIVE_INFINITY);
  for (const record of records) collector.add(record);
  const last = more ? records.at(-1)?.key : undefined;
  const rest = last && (reverse ? { key, end: new Uint8Array(last) } : { key: keyAfter(last), end });
  return { revision: shown, seen: records.length, records: collector.finish().records, rest };
}
