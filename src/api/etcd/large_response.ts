/**
 * Streams responses that are too large to buffer. The message's last field is a list, which is read page by
 * page as the client consumes it.
 *
 * gRPC sends a message's length first, so the entries are measured in advance and must be identical when read
 * again.
 *
 * Invariants:
 * - At most one page is buffered for the client, and no other copy of it outlives its turn. So pages go to a
 *   callback: a suspended loop would keep its last page while it waits for the memory of the next.
 * - Reading stops when the client disconnects.
 * - A response that cannot be finished is aborted, so it never looks complete.
 */

import { KvError } from '../../foundation/errors.ts';
import type { MaybePromise } from '../../foundation/record.ts';
import type { BackpressureGate } from '../backpressure_gate.ts';
import type { HttpBodyStream } from '../http/exchange.ts';
import { ByteOutput } from '../http2/byte_output.ts';
import { REASON } from '../http2/frames.ts';
import type { Http2Stream } from '../http2/stream.ts';
import { toJson } from './protobuf/json.ts';
import { type AnyMessageType, asGeneric } from './protobuf/message_type.ts';

/** The length prefix of a gRPC message has 32 bits. */
export const MAX_MESSAGE_BYTES = 2 ** 32 - 1;

interface LargeResponseOptions {
  /** The message without its list. */
  readonly head: object;
  /** The name of the list field. */
  readonly list: string;
  /** The encoded size of all list entries. */
  readonly listBytes: number;
  /** Passes messages that contain only list entries to `send`, for as long as that returns true. */
  eachPage(send: (page: object) => MaybePromise<boolean>): Promise<void>;
}

export class LargeResponse {
  readonly options: LargeResponseOptions;

  constructor(options: LargeResponseOptions) {
    this.options = options;
  }
}

/**
 * Streams the response to a gRPC call and returns the message length. If reading a page fails, resets the
 * stream and rethrows.
 */
export async function sendLargeMessage(
  stream: Http2Stream,
  type: AnyMessageType,
  { options }: LargeResponse,
  turnstile: BackpressureGate,
): Promise<number> {
  const head = new ByteOutput();
  type.encodeGeneric(head, options.head);
  const bytes = head.length + options.listBytes;
  let left = options.listBytes;
  stream.grpcHeaders();
  const start = stream.beginData();
  stream.out.u8(0);
  stream.out.u32(bytes);
  stream.out.bytes(head.view());
  stream.endData(start);
  try {
    await options.eachPage((page) => {
      if (stream.isClosed) return false;
      const begin = stream.beginData();
      const before = stream.out.length;
      type.encodeGeneric(stream.out, page);
      left -= stream.out.length - before;
      if (left < 0) stream.out.truncate(begin);
      else stream.endData(begin);
      return (
        left >= 0 && turnstile.until(() => stream.isClosed || stream.hasSpace).then(() => !stream.isClosed)
      );
    });
    if (stream.isClosed) return bytes;
    if (left !== 0) throw new KvError('INTERNAL', 'large response does not match its computed length');
  } catch (error) {
    stream.reset(REASON.INTERNAL_ERROR);
    throw error;
  }
  stream.trailers(undefined);
  return bytes;
}

/** Streams the response as JSON. If reading a page fails, aborts the response and rethrows. */
export async function sendLargeJson(
  parts: HttpBodyStream,
  type: AnyMessageType,
  { options }: LargeResponse,
  turnstile: BackpressureGate,
  isClosed: () => boolean,
): Promise<void> {
  const { head, list } = options;
  const beginning = JSON.stringify(toJson(type, head)).slice(0, -1);
  parts.chunk(beginning);
  let before = `${beginning === '{' ? '' : ','}"${list}":[`;
  try {
    await options.eachPage((page) => {
      if (isClosed()) return false;
      const entries = JSON.stringify(asGeneric(toJson(type, page))[list] ?? []).slice(1, -1);
      if (entries === '') return true;
      parts.chunk(before + entries);
      before = ',';
      return turnstile.until(() => isClosed() || parts.hasSpace).then(() => !isClosed());
    });
  } catch (error) {
    parts.abort();
    throw error;
  }
  if (isClosed()) return;
  parts.chunk(before === ',' ? ']}' : '}');
  parts.end();
}
