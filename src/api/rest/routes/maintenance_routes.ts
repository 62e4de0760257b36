/** REST routes for operators: the node's status, compaction and snapshots. */

import * as z from 'zod';
import { withStaleAdvice } from '../../../service/snapshot_barrier.ts';
import { shownHealthOf } from '../../../service/unfinished_import.ts';
import { BackpressureGate } from '../../backpressure_gate.ts';
import { fitStatus } from '../../fitted_status.ts';
import { leavingOn } from '../../lazy_signal.ts';
import { component, count, flag, revision, WriteResponse, wholeNumber } from '../routing/components.ts';
import { REVISION_HEADER } from '../routing/problem.ts';
import { BYTES_TYPE, jsonRoute, type Route, type RoutedRequest, route } from '../routing/route.ts';

const Status = component(
  'Status',
  z.object({
    id: count,
    clusterId: z.string().describe('The 64-bit cluster ID in decimal.'),
    role: z.enum(['leader', 'follower', 'candidate', 'preCandidate', 'learner']),
    pid: count,
    term: count,
    leader: count.describe("The leader's ID, or 0 if unknown."),
    commitIndex: count,
    appliedIndex: count,
    revision,
    compactRevision: count,
    version: z.string(),
    uptimeMs: z.number(),
    rssBytes: count,
    dataBytes: count,
    health: z.string().describe('`ok`, or the reason why the node rejects writes.'),
    alarms: z.array(z.object({ type: z.string(), member: count, byNode: z.boolean() })),
    endpoints: z.array(z.string()),
    metrics: z.record(z.string(), z.number()),
  }),
);

export const STATUS_ROUTE: Route = jsonRoute({
  operationId: 'getStatus',
  method: 'GET',
  path: '/v1/status',
  summary: 'Returns the status of the node and its cluster.',
  isOpen: true,
  answer: Status,
  handle: ({ api, options }) => {
    const status = api.service.status(options);
    const maxBytes = api.maxBodyBytes?.();
    return fitStatus(
      { ...status, health: shownHealthOf(status) },
      (shown) => maxBytes === undefined || Buffer.byteLength(JSON.stringify(shown)) <= maxBytes,
    );
  },
});

export const COMPACT_ROUTE: Route = jsonRoute({
  operationId: 'compact',
  method: 'POST',
  path: '/v1/compact',
  summary: 'Compacts the history before a revision.',
  query: {
    revision: wholeNumber.meta({ description: 'The oldest revision that remains readable.', example: 1000 }),
    physical: flag.describe('Responds only after the node has flushed to disk.'),
  },
  answer: WriteResponse,
  async handle({ api, options, query }) {
    const { revision, physical = false } = query;
    return { revision: await api.service.compact({ revision, physical }, options) };
  },
});

export const SNAPSHOT_ROUTE: Route = route({
  operationId: 'getSnapshot',
  method: 'GET',
  path: '/v1/snapshot',
  summary: 'Downloads a snapshot of the store for `kvorum restore`.',
  responses: [{ status: 200, description: 'The snapshot', content: { [BYTES_TYPE]: undefined } }],
  query: { stale: flag.describe('Needs no leader, and may lack acknowledged writes.') },
  async handle(call) {
    if (!call.query.stale)
      await call.api.service.readBarrier(call.options).catch((error: unknown) => {
        throw withStaleAdvice(error, '?stale');
      });
    return sendSnapshot(call);
  },
});

/**
 * `GET /v1/snapshot` downloads the whole store as a file for `kvorum restore`.
 *
 * Invariants:
 * - A slow client applies backpressure, so little data is buffered.
 * - Reading stops when the client disconnects.
 * - A failed download is aborted, so it is shorter than its content-length.
 */
async function sendSnapshot({ api, answer, options }: Omit<RoutedRequest, 'path'>): Promise<void> {
  const turnstile = new BackpressureGate();
  const stop = new AbortController();
  const { signal } = stop;
  answer.onAborted(() => {
    stop.abort();
    turnstile.open();
  });
  answer.onDrain(() => turnstile.open());
  const snapshot = await api.service.snapshot({ ...options, onLeaving: leavingOn(signal) });
  const { sizeBytes, chunks } = snapshot.withTrailer();
  const body = answer.begin(200, BYTES_TYPE, {
    'content-length': String(sizeBytes),
    'content-disposition': `attachment; filename="kvorum-${snapshot.revision}.snapshot"`,
    [REVISION_HEADER]: String(snapshot.revision),
  });
  try {
    for await (const chunk of chunks) {
      await turnstile.until(() => signal.aborted || body.hasSpace);
      // Leaving the loop closes the snapshot's file.
      if (signal.aborted) return;
      body.chunk(chunk);
    }
  } catch (error) {
    body.abort();
    throw error;
  }
  body.end();
}
