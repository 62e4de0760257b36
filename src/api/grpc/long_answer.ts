/**
 * Answers that are too large to be held: one message whose last field, a list, is read while the client takes it.
 *
 * gRPC says how long a message is before it begins, so the entries have been measured, and must come again as they were.
 *
 * Invariants: no more than a page waits for a client; a client that is gone ends the reading; an answer that can't be finished is cut off, never ended as if it were whole.
 */
import { KvError } from '../../errors.ts';
import type { HttpParts } from '../http/exchange.ts';
import { ByteOutput } from '../http2/byte_output.ts';
import { REASON } from '../http2/http2_error.ts';
import type { Http2Stream } from '../http2/stream.ts';
import type { Turnstile } from '../turnstile.ts';
import { toJson } from './protobuf/json.ts';
import { type AnyMessageType, genericOf } from './protobuf/message_type.ts';

/** The length of a gRPC message is a number of 32 bits. */
export const MAX_MESSAGE_BYTES = 2 ** 32 - 1;

export interface LongAnswerOptions {
  /** The message without its list. */
  readonly head: object;
  /** The name of the list. */
  readonly list: string;
  /** What the entries take, encoded. */
  readonly listBytes: number;
  /** Messages that have nothing but entries of the list. */
  pages(): AsyncIterable<object>;
}

export class LongAnswer {
  readonly options: LongAnswerOptions;

  constructor(options: LongAnswerOptions) {
    this.options = options;
  }
}

/** Answers a gRPC call; gives the length of its message. @throws what reading throws; the stream has been reset then */
export async function sendLongMessage(
  stream: Http2Stream,
  type: AnyMessageType,
  { options }: LongAnswer,
  turnstile: Turnstile,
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
    for await (const page of options.pages()) {
      if (stream.isOver) return bytes;
      const begin = stream.beginData();
      const before = stream.out.length;
      type.encodeGeneric(stream.out, page);
      left -= stream.out.length - before;
      if (left < 0) stream.out.truncate(begin);
      else stream.endData(begin);
      if (left < 0) break;
      await turnstile.until(() => stream.isOver || stream.hasRoom);
    }
    if (stream.isOver) return bytes;
    if (left !== 0) throw new KvError('INTERNAL', 'a long answer was not as long as it was measured');
  } catch (error) {
    stream.reset(REASON.INTERNAL_ERROR);
    throw error;
  }
  stream.trailers(undefined);
  return bytes;
}

/** Answers a request for JSON. @throws what reading throws; the answer has been cut off then */
export async function sendLongJson(
  parts: HttpParts,
  type: AnyMessageType,
  { options }: LongAnswer,
  turnstile: Turnstile,
  isOver: () => boolean,
): Promise<void> {
  const { head, list } = options;
  const beginning = JSON.stringify(toJson(type, head)).slice(0, -1);
  parts.part(beginning);
  let before = `${beginning === '{' ? '' : ','}"${list}":[`;
  try {
    for await (const page of options.pages()) {
      if (isOver()) return;
      const entries = JSON.stringify(genericOf(toJson(type, page))[list] ?? []).slice(1, -1);
      if (entries === '') continue;
      parts.part(before + entries);
      before = ',';
      await turnstile.until(() => isOver() || parts.hasRoom);
    }
  } catch (error) {
    parts.abort();
    throw error;
  }
  if (isOver()) return;
  parts.part(before === ',' ? ']}' : '}');
  parts.end();
}
