/**
 * Serves GET_MANY. Each key is a get of its own for permissions, rate limits, middleware and the audit log,
 * but only the first waits for the read level.
 *
 * The response may end before the last key, and the client asks for the rest in smaller requests:
 * - at its size limit, or when the memory for responses is exhausted
 * - after a key that had to wait, such as for the disk, so that the next keys wait side by side
 * - before a key that fails, so that a retry after a rate limit does not pay for the earlier keys again
 */
import { KvError } from '../../foundation/errors.ts';
import type { CallOptions, ResponseMemory, Service } from '../../service/service.ts';
import { ByteWriter } from '../../wire/bytes/varint.ts';
import { writeGot } from '../../wire/client/client_codec.ts';
import type { GetManyRequest, GetResponse } from '../../wire/messages/messages.ts';

const MAX_RESPONSE_BYTES = 256 * 1024;
const RECORD_HEADER_BYTES = 24;

/** REQUIRES: the request has a key. Returns the function that writes the response, within this turn. */
export async function serveGetMany(
  service: Pick<Service, 'get'>,
  { level, minRevision, revision, atTimeMs, keys }: GetManyRequest,
  call: CallOptions,
  { answers, maxFrameBytes }: { readonly answers: ResponseMemory; readonly maxFrameBytes: number },
): Promise<(out: ByteWriter) => void> {
  const get = (at: number, options: CallOptions): GetResponse | Promise<GetResponse> =>
    service.get({ level, minRevision, revision, atTimeMs, key: keys[at]! }, options);
  // The last response is written in place, so that a large value is copied once.
  let last: GetResponse | undefined = await get(0, { ...call, responseMemory: answers });
  const later = { ...call, responseMemory: answers, isLaterKey: true };
  const maxBytes = Math.min(MAX_RESPONSE_BYTES, maxFrameBytes / 4);
  const guessedBytes = (keys.length - 1) * ((last.record?.value.length ?? 0) + RECORD_HEADER_BYTES);
  const earlier = new ByteWriter(Math.min(guessedBytes, maxBytes));
  // One read index can unblock many of these calls before the first is written.
  const hold = answers.begin();
  try {
    for (let at = 1; at < keys.length && !answers.isExhausted; at++) {
      if (earlier.sizeBytes + (last.record?.value.length ?? 0) >= maxBytes) break;
      writeGot(earlier, last);
      last = undefined;
      const found = get(at, later);
      if (found instanceof Promise) hold.charge(earlier.sizeBytes);
      last = found instanceof Promise ? await found : found;
      if (found instanceof Promise) break;
    }
  } catch (error) {
    if (!(error instanceof KvError)) {
      hold.release();
      throw error;
    }
  }
  hold.charge(earlier.sizeBytes);
  return (out) => {
    hold.release();
    out.raw(earlier.view());
    if (last !== undefined) writeGot(out, last);
  };
}
