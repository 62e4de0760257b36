/**
 * `GET /v1/snapshot` downloads the whole store as a file for `kvorum restore`.
 *
 * Invariants:
 * - A slow client applies backpressure, so little data is buffered.
 * - Reading stops when the client disconnects.
 * - A failed download is aborted, so it is shorter than its content-length.
 */
import { BackpressureGate } from '../../backpressure_gate.ts';
import { REVISION_HEADER } from '../routing/problem.ts';
import { BYTES_TYPE, type Route, type RoutedRequest, route } from '../routing/route.ts';

export const SNAPSHOT_ROUTE: Route = route({
  operationId: 'getSnapshot',
  method: 'GET',
  path: '/v1/snapshot',
  summary: 'Downloads the whole store, for `kvorum restore`.',
  responses: [{ status: 200, description: 'The snapshot', content: { [BYTES_TYPE]: undefined } }],
  handle: sendSnapshot,
});

async function sendSnapshot({ door, answer, options }: Omit<RoutedRequest, 'path'>): Promise<void> {
  const turnstile = new BackpressureGate();
  let aborted = false;
  answer.onAborted(() => {
    aborted = true;
    turnstile.open();
  });
  answer.onDrain(() => turnstile.open());
  const snapshot = await door.service.snapshot(options);
  const { sizeBytes, chunks } = snapshot.withTrailer();
  const body = answer.begin(200, BYTES_TYPE, {
    'content-length': String(sizeBytes),
    'content-disposition': `attachment; filename="kvorum-${snapshot.revision}.snapshot"`,
    [REVISION_HEADER]: String(snapshot.revision),
  });
  try {
    for await (const chunk of chunks) {
      await turnstile.until(() => aborted || body.hasRoom);
      // Leaving the loop closes the snapshot's file.
      if (aborted) return;
      body.chunk(chunk);
    }
  } catch (error) {
    body.abort();
    throw error;
  }
  body.end();
}
