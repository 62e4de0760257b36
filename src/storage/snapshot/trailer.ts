/** Appends the checksum trailer of portable_file.ts, which reads it, to a snapshot that is being sent. */
import { createHash } from 'node:crypto';

export const ALIGNMENT_BYTES = 512;
export const DIGEST_BYTES = 32;

/** Returns a snapshot's size including its trailer. */
export function sizeWithTrailer(sizeBytes: number): number {
  return Math.ceil(sizeBytes / ALIGNMENT_BYTES) * ALIGNMENT_BYTES + DIGEST_BYTES;
}

/** Yields a snapshot's chunks, followed by its trailer. */
export async function* withTrailer(
  chunks: AsyncIterable<Uint8Array>,
): AsyncGenerator<Uint8Array, void, void> {
  const hash = createHash('sha256');
  let sizeBytes = 0;
  for await (const chunk of chunks) {
    hash.update(chunk);
    sizeBytes += chunk.length;
    yield chunk;
  }
  const padding = new Uint8Array(sizeWithTrailer(sizeBytes) - DIGEST_BYTES - sizeBytes);
  yield Buffer.concat([padding, hash.update(padding).digest()]);
}
