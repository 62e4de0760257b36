/**
 * Streams changes as server-sent events: `GET /v1/watch?prefix=...`.
 *
 * Invariants:
 * - Each message holds one revision and uses it as its id, so a browser that reconnects with `Last-Event-ID`
 *   sees no gaps or duplicates.
 * - A client that stops reading pauses the watch instead of growing the node's memory.
 */
import * as z from 'zod';
import { storedKey } from '../../../kv/model/keyspace.ts';
import type { WatchHandle } from '../../../service/service.ts';
import type { WatchBatch, WatchRequest } from '../../../wire/messages/messages.ts';
import type { HttpAnswer, HttpParts } from '../../http/exchange.ts';
import { revisionsOf } from '../../watch_batches.ts';
import { eventJson } from '../routing/entry_json.ts';
import { flag, KEY_IN_QUERY, RANGE, rangeOf, wholeNumber } from '../routing/parameters.ts';
import { HttpProblem, problemOf } from '../routing/problem.ts';
import { type Checked, type Incoming, type Route, route } from '../routing/route.ts';

const STREAM_TYPE = 'text/event-stream';

export const WATCHED = {
  ...KEY_IN_QUERY,
  ...RANGE,
  from: wholeNumber.optional().describe('The first revision that is wanted; missing: from now on.'),
  previous: flag.describe('Shows what each change replaced.'),
};
const RESUMED = {
  'last-event-id': z
    .string()
    .transform(revisionAfter)
    .optional()
    .describe('The last message that was seen, as browsers send it when they reconnect.'),
};

export const WATCH_ROUTE: Route = route({
  method: 'GET',
  path: '/v1/watch',
  summary: 'Sends changes as they happen: one message for each revision.',
  query: WATCHED,
  headers: RESUMED,
  answers: [{ status: 200, description: 'Server-sent events', content: { [STREAM_TYPE]: undefined } }],
  handle: sendChanges,
});

/** @throws KvError INVALID_ARGUMENT */
export function watchRequestOf(query: Checked<typeof WATCHED>): WatchRequest {
  const key = query.key ?? query.keyBase64;
  const { start, end } = key === undefined ? rangeOf(query) : { start: storedKey(key), end: undefined };
  return { start, end, fromRevision: query.from ?? 0, prevKv: query.previous ?? false };
}

async function sendChanges({
  door,
  answer,
  options,
  query,
  headers,
}: Omit<Incoming, 'path'> & {
  readonly query: Checked<typeof WATCHED>;
  readonly headers: Checked<typeof RESUMED>;
}): Promise<void> {
  const asked = watchRequestOf(query);
  const fromRevision = headers['last-event-id'] ?? asked.fromRevision;
  let parts: HttpParts | undefined;
  let handle: WatchHandle | undefined;
  let over = false;
  const finish = (): void => {
    over = true;
    handle?.cancel();
  };
  answer.onAborted(finish);
  answer.onGoingAway(() => {
    if (!over) parts?.end();
    finish();
  });
  answer.onRoom(() => handle?.resume());
  handle = await door.service.watch(
    { ...asked, fromRevision },
    {
      deliver: (batch) => {
        if (over) return false;
        parts ??= begin(answer);
        parts.part(textOf(batch));
        return parts.hasRoom;
      },
      end: (error) => {
        if (over) return;
        parts ??= begin(answer);
        parts.part(`event: error\ndata: ${JSON.stringify(problemOf(error).body)}\n\n`);
        parts.end();
        finish();
      },
    },
    options,
  );
  if (over) handle.cancel();
  // Confirm to the client that the watch is active, and from which revision.
  else {
    parts ??= begin(answer);
    parts.part(`: from revision ${handle.fromRevision}\n\n`);
  }
}

const begin = (answer: HttpAnswer): HttpParts =>
  answer.begin(200, STREAM_TYPE, { 'cache-control': 'no-store' });

/**
 * Returns the revision to resume from after `Last-Event-ID`, or undefined if the header is empty.
 * @throws HttpProblem
 */
function revisionAfter(last: string): number | undefined {
  if (last === '') return undefined;
  const revision = Number(last);
  if (!/^\d+$/.test(last) || !Number.isSafeInteger(revision + 1))
    throw new HttpProblem(400, 'Last-Event-ID is the revision of the last message');
  return revision + 1;
}

function textOf(batch: WatchBatch): string {
  if (batch.events.length === 0) return `: revision ${batch.revision}\n\n`;
  return revisionsOf(batch)
    .map(({ revision, events }) => {
      const data = JSON.stringify({ revision, events: events.map(eventJson) });
      return `id: ${revision}\ndata: ${data}\n\n`;
    })
    .join('');
}
