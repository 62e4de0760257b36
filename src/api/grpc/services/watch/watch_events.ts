/** Converts watch events to etcd's form, applies filters, and splits large revisions into fragments. */
import type { KvEvent } from '../../../../kv/model/command.ts';
import type { Event } from '../../messages/kv.ts';
import { FilterType } from '../../messages/watch.ts';
import { keyValueOf } from '../context/etcd_context.ts';

const PUT = 0;
const DELETE = 1;
/** Approximate encoded size of an event without its keys and values. */
const EVENT_OVERHEAD = 96;

export interface EventFilter {
  readonly noPut: boolean;
  readonly noDelete: boolean;
  /**
   * Include the previous value. Events are shared between watches, so it may be present even if this watch
   * did not request it.
   */
  readonly prevKv: boolean;
}

/** Builds a filter from the request. Ignores unknown filter types, as etcd does. */
export function filterOf(filters: readonly number[], prevKv: boolean): EventFilter {
  return {
    prevKv,
    noPut: filters.includes(FilterType.values.NOPUT),
    noDelete: filters.includes(FilterType.values.NODELETE),
  };
}

/** Converts the events that pass the filter. Keys and values are views of the records' memory. */
export function eventsOf(events: readonly KvEvent[], { noPut, noDelete, prevKv }: EventFilter): Event[] {
  const converted: Event[] = [];
  for (const { type, record, previous } of events) {
    const isPut = type === 'put';
    if (isPut ? noPut : noDelete) continue;
    converted.push({
      type: isPut ? PUT : DELETE,
      kv: keyValueOf(record),
      prev_kv: prevKv && previous !== undefined ? keyValueOf(previous) : undefined,
    });
  }
  return converted;
}

/** Splits events into fragments of about `maxBytes`, each with at least one event. */
export function splitIntoFragments(events: readonly Event[], maxBytes: number): Event[][] {
  const parts: Event[][] = [];
  let part: Event[] = [];
  let bytes = 0;
  for (const event of events) {
    const size = sizeOf(event);
    if (part.length > 0 && bytes + size > maxBytes) {
      parts.push(part);
      part = [];
      bytes = 0;
    }
    part.push(event);
    bytes += size;
  }
  parts.push(part);
  return parts;
}

function sizeOf({ kv, prev_kv: before }: Event): number {
  let size = EVENT_OVERHEAD;
  if (kv !== undefined) size += kv.key.length + kv.value.length;
  if (before !== undefined) size += before.key.length + before.value.length;
  return size;
}
