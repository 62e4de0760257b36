/** Serves the gateway's non-gRPC requests over HTTP/2. */
import type { RemoteEnd } from '../../service/caller.ts';
import type { ResponseMemory } from '../../service/service.ts';
import type { ByteBudget } from '../byte_budget.ts';
import { REASON } from '../http2/http2_error.ts';
import { findHeader, type RequestHead } from '../http2/request_head.ts';
import type { Http2Stream, StreamReceiver } from '../http2/stream.ts';
import { REQUEST_ID, type RequestIds } from '../request_contexts.ts';
import {
  type HttpHandler,
  type HttpHeaders,
  type HttpResponse,
  NO_CONTENT,
  STREAM_HEADERS,
  splitUrl,
} from './exchange.ts';
import { bodyTooLarge, PROBLEM_TYPE, TOO_MANY_UPLOADS } from './size_limits.ts';

export interface Http2GatewayOptions {
  readonly handler: HttpHandler;
  readonly maxBodyBytes: number;
  readonly budget: ByteBudget;
  readonly ids: RequestIds;
  /** The local address that the client connected to. */
  readonly reachedAt?: string | undefined;
  readonly remote: RemoteEnd;
  /** The memory budget for large responses. */
  readonly room?: ResponseMemory | undefined;
}

/** Returns a receiver that buffers the request body and then calls the handler. */
export function beginExchange(
  options: Http2GatewayOptions,
  stream: Http2Stream,
  head: RequestHead,
  end: boolean,
): StreamReceiver | undefined {
  const exchange = new Exchange(options, stream, head);
  if (end) exchange.data(Buffer.alloc(0), true);
  else {
    stream.awaitsRequest = true;
    // The path is held until the body ends, and can be as long as a key.
    exchange.reserve(head.path.length);
  }
  return exchange;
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

class Exchange implements StreamReceiver {
  readonly #options: Http2GatewayOptions;
  readonly #stream: Http2Stream;
  readonly #head: RequestHead;
  #parts: Buffer[] = [];
  #size = 0;
  /** Flow control can keep the stream open after a rejection, while more of the body arrives. */
  #isRejected = false;
  #onAborted: (() => void) | undefined;
  #onDrain: (() => void) | undefined;
  #onGoingAway: (() => void) | undefined;

  constructor(options: Http2GatewayOptions, stream: Http2Stream, head: RequestHead) {
    this.#options = options;
    this.#stream = stream;
    this.#head = head;
  }

  data(bytes: Buffer, end: boolean): void {
    if (this.#stream.isClosed || this.#isRejected) return;
    const { maxBodyBytes, handler, reachedAt, remote, room, ids } = this.#options;
    if (this.#size + bytes.length > maxBodyBytes) return this.#reject(413, bodyTooLarge(maxBodyBytes));
    if (!this.reserve(bytes.length)) return;
    if (bytes.length > 0) this.#parts.push(bytes);
    if (!end) return;
    const body = Buffer.concat(this.#parts);
    this.#release();
    const { method, path } = this.#head;
    const header = (name: string): string | undefined => headerOf(this.#head, name);
    const context = ids.contextOf(header);
    handler(
      { method, ...splitUrl(path), header, body, reachedAt, remote, room, context },
      this.#createResponse(context.id),
    );
  }

  /** Charges bytes to the budget of incomplete requests. Rejects the request if they do not fit. */
  reserve(bytes: number): boolean {
    const fits = this.#options.budget.tryReserve(bytes);
    if (fits) this.#size += bytes;
    else this.#reject(429, TOO_MANY_UPLOADS, { 'retry-after': '1' });
    return fits;
  }

  aborted(): void {
    this.#release();
    this.#onAborted?.();
  }

  onDrain(): void {
    this.#onDrain?.();
  }

  goingAway(): void {
    this.#onGoingAway?.();
  }

  #reject(status: number, problem: string, headers?: HttpHeaders): void {
    this.#isRejected = true;
    this.#release();
    const { id } = this.#options.ids.contextOf((name) => headerOf(this.#head, name));
    this.#createResponse(id).send(status, PROBLEM_TYPE, problem, headers);
  }

  #release(): void {
    this.#options.budget.release(this.#size);
    this.#size = 0;
    this.#parts = [];
  }

  #createResponse(requestId: string): HttpResponse {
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
      send(status, contentType, body, headers = {}) {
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
      begin(status, contentType, headers = {}) {
        headersSent = true;
        const fields = {
          'content-type': contentType,
          [REQUEST_ID]: requestId,
          ...STREAM_HEADERS,
          ...headers,
        };
        stream.headers(status, Object.entries(fields).flat(), isHead);
        return {
          get hasRoom() {
            return stream.hasRoom;
          },
          chunk: (part) => write(part, false),
          end: () => write('', true),
          abort: () => stream.reset(REASON.INTERNAL_ERROR),
        };
      },
      onAborted: (run) => {
        this.#onAborted = run;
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
