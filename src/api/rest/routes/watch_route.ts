/**
 * Streams changes as server-sent events: `GET /v1/watch?prefix=...`.
 *
 * Invariants:
 * - Each message holds one revision and uses it as its id, so a browser that reconnects with `Last-Event-ID`
 *   sees no gaps or duplicates. It discards a message that was cut off.
 * - The first block and progress notifications have an id but no data. A browser records the id and fires no
 *   event.
 * - A client that stops reading pauses the watch instead of growing the node's memory.
 */
import * as z from 'zod';
import { KvError } from '../../../foundation/errors.ts';
import { keyAfter } from '../../../foundation/record.ts';
import { storedKey } from '../../../kv/model/keyspace.ts';
import {
  type CallOptions,
  LEFT_BEHIND,
  type Service,
  WATCH_MEMORY,
  type WatchHandle,
  type WatchSink,
} from '../../../service/service.ts';
import type { WatchBatch, WatchRequest } from '../../../wire/messages/messages.ts';
import { previousTooLarge, splitByRevision } from '../../../wire/messages/watch_revisions.ts';
import { BodyWriter } from '../../http/body_writer.ts';
import type { HttpResponse } from '../../http/exchange.ts';
import { isLargeJson, type JsonText, PackedText } from '../../http/packed_text.ts';
import { eventJson, flag, wholeNumber } from '../routing/components.ts';
import { KEY_IN_QUERY, RANGE_QUERY, rangeOf, singleKeyOf } from '../routing/parameters.ts';
import { HttpProblem, problemOf } from '../routing/problem.ts';
import { type ParsedParams, type Route, type RoutedRequest, route } from '../routing/route.ts';

const STREAM_TYPE = 'text/event-stream';
/** The heap of a request and its response, without the connection and the text of the URL. */
const STREAM_BYTES = 3_250;
/** A key is also held in the URL, with escapes, and in its decoded forms. */
const KEY_COPIES = 5;
/** The id of the error for a revision that is too large. */
const REFUSED_ID = /^too-large-(\d{1,15})$/;
const PASSING_REFUSALS: readonly unknown[] = [LEFT_BEHIND, WATCH_MEMORY];

export const WATCH_QUERY = {
  ...KEY_IN_QUERY,
  ...RANGE_QUERY,
  from: wholeNumber.optional().describe('The revision to start from. By default only new changes are sent.'),
  previous: flag.describe('Includes the previous key-value pair in each event.'),
};
const RESUME_HEADERS = {
  'last-event-id': z
    .string()
    .transform(revisionAfter)
    .optional()
    .describe('ID of the last event received. Browsers send it when they reconnect.'),
};

export const WATCH_ROUTE: Route = route({
  operationId: 'watch',
  method: 'GET',
  path: '/v1/watch',
  summary: 'Streams changes, one message per revision.',
  query: WATCH_QUERY,
  headers: RESUME_HEADERS,
  responses: [{ status: 200, description: 'Server-sent events', content: { [STREAM_TYPE]: undefined } }],
  handle: sendChanges,
});

/** @throws KvError INVALID_ARGUMENT */
export function watchRequestOf(query: ParsedParams<typeof WATCH_QUERY>): WatchRequest {
  const key = singleKeyOf(query);
  const { start, end } = key === undefined ? rangeOf(query) : { start: storedKey(key), end: undefined };
  return { start, end, fromRevision: query.from ?? 0, prevKv: query.previous ?? false };
}

async function sendChanges({
  api,
  answer,
  options,
  query,
  headers,
}: Omit<RoutedRequest, 'path'> & {
  readonly query: ParsedParams<typeof WATCH_QUERY>;
  readonly headers: ParsedParams<typeof RESUME_HEADERS>;
}): Promise<void> {
  const request = watchRequestOf(query);
  const fromRevision = headers['last-event-id'] ?? request.fromRevision;
  let stream: BodyWriter | undefined;
  const begin = (from: number, hasId = true): BodyWriter => beginEventStream(answer, options, from, hasId);
  let handle: WatchHandle | undefined;
  let closed = false;
  const finish = (): void => {
    closed = true;
    handle?.cancel();
  };
  answer.onAborted(() => {
    stream?.discard();
    finish();
  });
  answer.onGoingAway(() => {
    if (!closed) handle?.progress();
    if (!closed) stream?.end();
    finish();
  });
  answer.onDrain(() => {
    stream?.flush();
    if (stream?.isFlushed !== false) handle?.resume();
  });
  if (headers['last-event-id'] !== undefined)
    await assertRevisionExists(api.service, request.start, fromRevision - 1, options);
  const sink: WatchSink = {
    heapBytes: STREAM_BYTES + KEY_COPIES * (request.start.length + (request.end?.length ?? 0)),
    pauseIfFull: () => stream?.hasSpace === false,
    deliver: (batch) => {
      if (closed) return false;
      stream ??= begin(batch.events[0]?.record.modRevision ?? batch.revision + 1);
      stream.write(sharedText(batch));
      return stream.hasSpace;
    },
    end: (error) => {
      if (closed) return;
      stream ??= begin(fromRevision);
      stream.write(formatError(error));
      stream.end();
      finish();
    },
  };
  try {
    handle = await api.service.watch({ ...request, fromRevision }, sink, options);
  } catch (error) {
    const mayPass = error instanceof KvError && PASSING_REFUSALS.includes(error.details['reason']);
    if (!mayPass || headers['last-event-id'] === undefined) throw error;
    // Any status but 200 would close a reconnecting EventSource for good.
    if (!closed) stream = begin(0);
    return sink.end(error);
  }
  // An id that the store has not reached would be refused after a reconnect. The URL keeps the start.
  const isAhead = !headers['last-event-id'] && fromRevision > api.service.summary().revision + 1;
  if (closed) handle.cancel();
  else stream ??= begin(handle.fromRevision, !isAhead);
}

/**
 * A client that has seen more than the store has comes from another history, and would wait past changes.
 * @throws KvError FUTURE_REVISION
 */
async function assertRevisionExists(
  service: Service,
  start: Uint8Array,
  seen: number,
  options: CallOptions,
): Promise<void> {
  if (service.summary().revision >= seen) return;
  const page = { start, end: keyAfter(start), reverse: false, keysOnly: true, limit: 1, maxBytes: 1 };
  try {
    await service.scan({ ...page, level: 'linearizable', minRevision: 0, revision: 0 }, options);
  } catch (error) {
    // Without a leader this node may only lag, and an error would close the EventSource for good.
    if (error instanceof KvError && error.retryable) return;
    throw error;
  }
  const { revision } = service.summary();
  if (revision >= seen) return;
  throw new KvError(
    'FUTURE_REVISION',
    `Last-Event-ID is ${seen}, but the store is at revision ${revision}: it was emptied or rolled back; list the keys again`,
  );
}

/** Confirms to the client that the watch is active, and from which revision. 0 means unknown. */
function beginEventStream(
  answer: HttpResponse,
  { responseMemory }: CallOptions,
  fromRevision: number,
  hasId: boolean,
): BodyWriter {
  const stream = answer.begin(200, STREAM_TYPE, { 'cache-control': 'no-store' });
  const id = hasId ? `id: ${fromRevision - 1}\n` : '';
  if (fromRevision > 0) stream.chunk(`: from revision ${fromRevision}\n${id}\n`);
  return new BodyWriter(stream, responseMemory);
}

/**
 * Returns the revision to resume from after `Last-Event-ID`, or undefined if the header is empty.
 * @throws HttpProblem, KvError REQUEST_TOO_LARGE
 */
function revisionAfter(last: string): number | undefined {
  if (last === '') return undefined;
  const refused = REFUSED_ID.exec(last)?.[1];
  if (refused !== undefined) throw previousTooLarge(Number(refused));
  const revision = Number(last);
  if (!/^\d+$/.test(last) || !Number.isSafeInteger(revision + 1))
    throw new HttpProblem(400, 'invalid Last-Event-ID: expected the revision of the last event received');
  return revision + 1;
}

/** A browser reconnects after any error, and would meet the same revision again. Its id gets it a refusal. */
function formatError(error: Error): string {
  const isTooLarge = error instanceof KvError && error.code === 'REQUEST_TOO_LARGE';
  const id = isTooLarge ? `id: too-large-${error.details['revision']}\n` : '';
  return `event: error\n${id}data: ${JSON.stringify(problemOf(error).body)}\n\n`;
}

/** Holds the text of the last batch, for as long as other watchers wait for the same events. */
let lastText = new WeakMap<WatchBatch['events'], JsonText>();

function sharedText(batch: WatchBatch): JsonText {
  if (batch.events.length === 0) return `: revision ${batch.revision}\nid: ${batch.revision}\n\n`;
  const known = lastText.get(batch.events);
  if (known !== undefined) return known;
  const text = formatEvents(batch);
  lastText = new WeakMap([[batch.events, text]]);
  return text;
}

function formatEvents(batch: WatchBatch): JsonText {
  if (isLargeJson(batch.events)) {
    const text = new PackedText();
    for (const { revision, events } of splitByRevision(batch))
      text
        .literal(`id: ${revision}\ndata: {"revision":${revision},"events":`)
        .list(events, eventJson)
        .literal('}\n\n');
    return text;
  }
  return splitByRevision(batch)
    .map(({ revision, events }) => {
      const data = JSON.stringify({ revision, events: events.map(eventJson) });
      return `id: ${revision}\ndata: ${data}\n\n`;
    })
    .join('');
}
