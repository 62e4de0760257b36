/** Serves the gateway's non-gRPC requests over HTTP/2. */
import type { Timers } from '../../foundation/ports.ts';
import type { RemoteEnd } from '../../service/caller.ts';
import type { ResponseMemory } from '../../service/service.ts';
import { REASON } from '../http2/frames.ts';
import { findHeader, type RequestHead } from '../http2/request_head.ts';
import type { Http2Stream, StreamReceiver } from '../http2/stream.ts';
import { REQUEST_ID, type RequestIds } from '../request_contexts.ts';
import { type HttpHandler, type HttpResponse, NO_CONTENT, STREAM_HEADERS, splitUrl } from './exchange.ts';
import {
  BodyCollector,
  type BodyLimits,
  overloadedProblem,
  PROBLEM_TYPE,
  RETRY_SOON,
} from './request_limits.ts';

interface Http2GatewayOptions extends BodyLimits {
  readonly handler: HttpHandler;
  readonly ids: RequestIds;
  readonly timers: Timers;
  /** The local address that the client connected to. */
  readonly reachedAt?: string | undefined;
  readonly remote: RemoteEnd;
  /** The memory budget for large responses. */
  readonly responseMemory?: ResponseMemory | undefined;
}

/** Returns a receiver that buffers the request body and then calls the handler. */
export function beginExchange(
  options: Http2GatewayOptions,
  stream: Http2Stream,
  head: RequestHead,
  end: boolean,
): StreamReceiver | undefined {
  const exchange = new Exchange(options, stream, head);
  stream.awaitsRequest = !end;
  exchange.data(Buffer.alloc(0), end);
  return exchange;
}

/** Answers a request for which the node has no room. */
export function refuseExchange(stream: Http2Stream, error: Error): void {
  stream.headers(429, ['content-type', PROBLEM_TYPE, ...Object.entries(RETRY_SOON).flat()], false);
  const start = stream.beginData();
  stream.out.utf8(overloadedProblem(error));
  stream.endData(start, true);
}

/** Returns a header as HTTP/1.1 delivers it: the lines of a list are joined (RFC 9110, section 5.3). */
function headerOf({ fields }: RequestHead, name: string): string | undefined {
  // `:authority` takes the place of Host (RFC 9113, section 8.3.1).
  if (name === 'host') return findHeader(fields, ':authority') ?? findHeader(fields, name);
  if (name === 'authorization') return findHeader(fields, name);
  let value: string | undefined;
  for (let i = 0; i < fields.length; i += 2)
    if (fields[i] === name) value = value === undefined ? fields[i + 1] : `${value}, ${fields[i + 1]}`;
  return value;
}

/** The heap that a pending REST write uses. The exchange releases it when a streamed response begins. */
const PENDING_BYTES = 8 * 1024;

class Exchange implements StreamReceiver {
  readonly #stream: Http2Stream;
  readonly #head: RequestHead;
  readonly #body: BodyCollector;
  #hasEnded = false;
  /** Sends a response that was ready before the request had ended. */
  #respondLate: (() => void) | undefined;
  /** Undefined once the client has left. */
  #onAborted: (() => void)[] | undefined = [];
  #onDrain: (() => void) | undefined;
  #onGoingAway: (() => void) | undefined;

  constructor(options: Http2GatewayOptions, stream: Http2Stream, head: RequestHead) {
    this.#stream = stream;
    this.#head = head;
    stream.addHeap(PENDING_BYTES);
    const { handler, reachedAt, remote, responseMemory, ids } = options;
    const { method, path } = head;
    const header = (name: string): string | undefined => headerOf(head, name);
    const context = ids.contextOf(header);
    const response = this.#createResponse(context.id, options.timers);
    // An early response resets the stream, and curl then reports the reset instead of the response.
    const patient: HttpResponse = {
      ...response,
      send: (...args) => {
        if (this.#hasEnded) return response.send(...args);
        this.#body.release();
        this.#respondLate ??= () => response.send(...args);
      },
    };
    this.#body = new BodyCollector(options, path.length, {
      source: stream,
      declaredBytes: stream.contentLength < 0 ? undefined : stream.contentLength,
      handle: (body) =>
        handler(
          { method, ...splitUrl(path), header, body, reachedAt, remote, responseMemory, context },
          patient,
        ),
      reject: (status, problem, headers) => response.send(status, PROBLEM_TYPE, problem, headers),
    });
  }

  data(bytes: Buffer, end: boolean): void {
    if (this.#stream.isClosed) return;
    this.#hasEnded = end;
    this.#body.push(bytes, end);
    if (end) this.#respondLate?.();
  }

  aborted(): void {
    this.#body.release();
    const callbacks = this.#onAborted ?? [];
    this.#onAborted = undefined;
    for (const run of callbacks) run();
  }

  onDrain(): void {
    this.#onDrain?.();
  }

  goingAway(): void {
    this.#onGoingAway?.();
  }

  #createResponse(requestId: string, timers: Timers): HttpResponse {
    const stream = this.#stream;
    const isHead = this.#head.method === 'HEAD';
    let headersSent = false;
    const write = (body: string | Uint8Array, end: boolean): void => {
      if (stream.isClosed) return;
      const start = stream.beginData();
      if (typeof body === 'string') stream.out.utf8(body);
      else stream.out.bytes(body);
      stream.endData(start, end);
    };
    return {
      requestId,
      send: (status, contentType, body, headers = {}) => {
        this.#body.release();
        if (headersSent) return;
        headersSent = true;
        const length = String(Buffer.byteLength(body));
        const fields = {
          'content-type': contentType,
          ...(status !== NO_CONTENT && { 'content-length': length }),
          [REQUEST_ID]: requestId,
          ...headers,
        };
        stream.headers(status, Object.entries(fields).flat(), isHead);
        write(body, true);
      },
      begin: (status, contentType, headers = {}) => {
        this.#body.release();
        if (!headersSent) stream.addHeap(-PENDING_BYTES);
        headersSent = true;
        const fields = {
          'content-type': contentType,
          [REQUEST_ID]: requestId,
          ...STREAM_HEADERS,
          ...headers,
        };
        stream.headers(status, Object.entries(fields).flat(), isHead);
        return {
          get hasSpace() {
            return stream.hasSpace;
          },
          get isClosed() {
            return stream.isClosed;
          },
          chunk: (part) => write(part, false),
          end: () => write('', true),
          abort: () => stream.reset(REASON.INTERNAL_ERROR),
        };
      },
      onAborted: (run) => {
        if (this.#onAborted === undefined) timers.soon(run);
        else this.#onAborted.push(run);
      },
      onDrain: (run) => {
        this.#onDrain = run;
      },
      onGoingAway: (run) => {
        this.#onGoingAway = run;
      },
    };
  }
}
