/** A request over HTTP and its answer, whichever version of HTTP it came with (http1.ts, http2.ts). */

import type { Timers } from '../../ports.ts';
import type { RemoteEnd } from '../../service/caller.ts';
import type { RequestContext } from '../../service/request_context.ts';
import type { AnswerRoom } from '../../service/service.ts';
import type { ByteStream } from '../../streams/byte_stream.ts';
import type { AnswerBudget } from '../answer_budget.ts';
import type { RequestIds } from '../request_contexts.ts';

const NO_QUERY = new URLSearchParams();

export interface HttpRequest {
  readonly method: string;
  /** Without its query. */
  readonly path: string;
  readonly query: URLSearchParams;
  /** The value of a header field (lower case); undefined when there is none. */
  header(name: string): string | undefined;
  /** All of it. */
  readonly body: Buffer;
  /** The host by which the client has reached this node; undefined: not known. */
  readonly reachedAt: string | undefined;
  readonly remote: RemoteEnd;
  /** Where large answers get their memory. */
  readonly room: AnswerRoom | undefined;
  /** Its id, which the answer repeats, and its trace. */
  readonly context: RequestContext | undefined;
}

/** Names in lower case. */
export type HttpHeaders = Readonly<Record<string, string>>;

export interface HttpAnswer {
  /** Stands in its headers. */
  readonly requestId?: string | undefined;
  /** Answers, once. */
  send(status: number, contentType: string, body: string | Buffer, headers?: HttpHeaders): void;
  /** Begins an answer in parts instead. */
  begin(status: number, contentType: string, headers?: HttpHeaders): HttpParts;
  /** Hears when the client is gone. */
  onAborted(run: () => void): void;
  /** Hears when there is room for more parts. */
  onRoom(run: () => void): void;
  /** Hears when the server closes: an answer in parts should end. */
  onGoingAway(run: () => void): void;
}

export interface HttpParts {
  readonly hasRoom: boolean;
  /** The bytes stay as they are until they have been sent. */
  part(part: string | Uint8Array): void;
  end(): void;
  /** Cuts the answer off, so that nobody takes what came for all of it. */
  abort(): void;
}

/** Answers a request. Must not throw. */
export type HttpHandler = (request: HttpRequest, answer: HttpAnswer) => void;

/** A server of HTTP/1.1 that is given its connections. */
export interface Http1 {
  /** Takes a connection whose first bytes have been put back. */
  take(stream: ByteStream): void;
  /** Closes a connection behind its next answer, and ends those in parts. */
  leave(stream: ByteStream): void;
  /** Ends idle connections and answers in parts; other requests are answered first. */
  goAway(): void;
  destroy(): void;
}

export interface Http1Options {
  readonly handler: HttpHandler;
  readonly maxBodyBytes: number;
  readonly answers: AnswerBudget;
  readonly timers: Timers;
  readonly ids: RequestIds;
}

export function partsOfUrl(url: string): Pick<HttpRequest, 'path' | 'query'> {
  const at = url.indexOf('?');
  if (at < 0) return { path: url, query: NO_QUERY };
  return { path: url.slice(0, at), query: new URLSearchParams(url.slice(at + 1)) };
}
