/** HTTP request and response interfaces that are independent of the HTTP version (http1.ts, http2.ts). */

import type { Ports } from '../../foundation/ports.ts';
import type { ByteStream } from '../../foundation/streams/byte_stream.ts';
import type { RemoteEnd } from '../../service/caller.ts';
import type { RequestContext, ResponseMemory } from '../../service/service.ts';
import type { AdmittedClient } from '../admission/admission.ts';
import type { RequestIds } from '../request_contexts.ts';

const NO_QUERY = new URLSearchParams();

/** Makes nginx forward each chunk of a streaming response at once. */
export const STREAM_HEADERS: HttpHeaders = { 'x-accel-buffering': 'no' };
/** This status has no content and no `content-length` (RFC 9110, section 8.6). */
export const NO_CONTENT = 204;

export interface HttpHead {
  readonly method: string;
  /** The URL path without the query string. */
  readonly path: string;
  readonly query: URLSearchParams;
  /** The query string as it was sent, if there is one. */
  readonly search?: string | undefined;
  /** Returns a header's value, or undefined if it is absent. `name` must be lower case. */
  header(name: string): string | undefined;
  /** The local address that the client connected to, if known. */
  readonly reachedAt: string | undefined;
  readonly remote: RemoteEnd;
  /** The memory budget for large responses. */
  readonly responseMemory: ResponseMemory | undefined;
  /** The request id, which the response echoes, and the trace context. */
  readonly context: RequestContext | undefined;
}

/** A request as it arrives. A large body is a promise, which a handler awaits after admitting the caller. */
export interface IncomingRequest extends HttpHead {
  readonly body: Buffer | Promise<Buffer>;
}

export interface HttpRequest extends HttpHead {
  readonly body: Buffer;
}

export const hasBody = (request: IncomingRequest): request is HttpRequest =>
  !(request.body instanceof Promise);

/** Header values by lower-case name. */
export type HttpHeaders = Readonly<Record<string, string>>;

export interface HttpResponse {
  /** The request id sent in the response headers. */
  readonly requestId?: string | undefined;
  /**
   * Present if a response must be one message, and so is never written in pieces.
   * @throws KvError FRAME_TOO_LARGE
   */
  checkWholeSize?(sizeBytes: number): void;
  /** Present beside `checkWholeSize`. Declares that the call has had no effect, whatever its method. */
  wroteNothing?(): void;
  /** Sends a complete response. Only the first call has an effect. */
  send(status: number, contentType: string, body: string | Buffer, headers?: HttpHeaders): void;
  /** Starts a streaming response, as an alternative to `send`. */
  begin(status: number, contentType: string, headers?: HttpHeaders): HttpBodyStream;
  /**
   * Adds a callback for when the client disconnects. It also runs, after this call has returned, if the
   * client has left already, as it may while its token is checked.
   */
  onAborted(run: () => void): void;
  /** Registers a callback for when backpressure ends. */
  onDrain(run: () => void): void;
  /** Registers a callback for server shutdown, which should end a streaming response. */
  onGoingAway(run: () => void): void;
}

export interface HttpBodyStream {
  readonly hasSpace: boolean;
  /** True once the client is gone, which may have happened before the response began. */
  readonly isClosed: boolean;
  /** Writes a chunk. The caller must not modify the bytes until they are sent. */
  chunk(chunk: string | Uint8Array): void;
  end(): void;
  /** Aborts the response, so that the client cannot mistake it for a complete one. */
  abort(): void;
}

/** Handles a request. Must not throw. */
export type HttpHandler = (request: IncomingRequest, response: HttpResponse) => void;

/** An HTTP/1.1 server for connections accepted elsewhere. */
export interface Http1 {
  /** Serves a connection. Any bytes peeked from it must have been pushed back. */
  accept(stream: ByteStream, client: AdmittedClient): void;
  /** Ends a connection's streaming responses, and closes it after its next response. */
  closeAfterResponse(stream: ByteStream): void;
  /** Called periodically. Ends the requests whose bodies arrive too slowly. */
  checkUploads(nowMs: number): void;
  /** Closes idle connections and ends streaming responses. Other requests complete first. */
  goAway(): void;
  destroy(): void;
}

export interface Http1Options {
  readonly handler: HttpHandler;
  readonly maxBodyBytes: number;
  readonly ports: Ports;
  readonly ids: RequestIds;
}

export function splitUrl(url: string): Pick<HttpHead, 'path' | 'query' | 'search'> {
  const at = url.indexOf('?');
  if (at < 0) return { path: url, query: NO_QUERY, search: undefined };
  const search = url.slice(at + 1);
  return { path: url.slice(0, at), query: new URLSearchParams(search), search };
}
