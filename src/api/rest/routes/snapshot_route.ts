/**
 * `GET /v1/snapshot` downloads the whole store as a file for `kvorum restore`.
 *
 * Invariants:
 * - A slow client applies backpressure, so little data is buffered.
 * - Reading stops when the client disconnects.
 * - A failed download is aborted, so it is shorter than its content-length.
 */
import { Turnstile } from '../../turnstile.ts';
import { REVISION_HEADER } from '../routing/problem.ts';
import { BYTES_TYPE, type Incoming, type Route, route } from '../routing/route.ts';

export const SNAPSHOT_ROUTE: Route = route({
  method: 'GET',
  path: '/v1/snapshot',
  summary: 'Downloads the whole store, for `kvorum restore`.',
  answers: [{ status: 200, description: 'The snapshot', content: { [BYTES_TYPE]: undefined } }],
  handle: sendSnapshot,
});

async function sendSnapshot({ door, answer, options }: Omit<Incoming, 'path'>): Promise<void> {
  const turnstile = new Turnstile();
  let gone = false;
  answer.onAborted(() => {
    gone = true;
    turnstile.open();
  });
  answer.onRoom(() => turnstile.open());
  const snapshot = await door.service.snapshot(options);
  const { sizeBytes, chunks } = snapshot.withTrailer();
  const parts = answer.begin(200, BYTES_TYPE, {
    'content-length': String(sizeBytes),
    'content-disposition': `attachment; filename="kvorum-${snapshot.revision}.snapshot"`,
    [REVISION_HEADER]: String(snapshot.revision),
  });
  try {
    for await (const chunk of chunks) {
      await turnstile.until(() => gone || parts.hasRoom);
      // Leaving the loop closes the snapshot's file.
      if (gone) return;
      parts.part(chunk);
    }
  } catch (error) {
    parts.abort();
    throw error;
  }
  parts.end();
}
