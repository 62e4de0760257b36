/** Serves the gateway's non-gRPC requests over HTTP/2. */
import type { RemoteEnd } from '../../service/caller.ts';
import type { ResponseMemory } from '../../service/service.ts';
import type { ByteBudget } from '../byte_budget.ts';
import { REASON } from '../http2/http2_error.ts';
import { findHeader, type RequestHead } from '../http2/request_head.ts';
import type { Http2Stream, StreamReceiver } from '../http2/stream.ts';
import { REQUEST_ID, type RequestIds } from '../request_contexts.ts';
import { type HttpHandler, type HttpResponse, splitUrl } from './exchange.ts';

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
  else stream.awaitsRequest = true;
  return exchange;
}

class Exchange implements StreamReceiver {
  readonly #options: Http2GatewayOptions;
  readonly #stream: Http2Stream;
  readonly #head: RequestHead;
  #parts: Buffer[] = [];
  #size = 0;
  #onAborted: (() => void) | undefined;
  #onDrain: (() => void) | undefined;
  #onGoingAway: (() => void) | undefined;

  constructor(options: Http2GatewayOptions, stream: Http2Stream, head: RequestHead) {
    this.#options = options;
    this.#stream = stream;
    this.#head = head;
  }

  data(bytes: Buffer, end: boolean): void {
    if (this.#stream.isClosed) return;
    const { budget, maxBodyBytes, handler, reachedAt, remote, room, ids } = this.#options;
    if (this.#size + bytes.length > maxBodyBytes || !budget.tryReserve(bytes.length)) {
      this.#release();
      this.#stream.headers(413, ['content-length', '0'], true);
      return;
    }
    this.#size += bytes.length;
    if (bytes.length > 0) this.#parts.push(bytes);
    if (!end) return;
    const body = Buffer.concat(this.#parts);
    this.#release();
    const { method, path, fields } = this.#head;
    // `:authority` takes the place of Host (RFC 9113, section 8.3.1).
    const header = (name: string): string | undefined =>
      (name === 'host' ? findHeader(fields, ':authority') : undefined) ?? findHeader(fields, name);
    const context = ids.contextOf(header);
    handler(
      { method, ...splitUrl(path), header, body, reachedAt, remote, room, context },
      this.#createResponse(context.id),
    );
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

  #release(): void {
    this.#options.budget.release(this.#size);
    this.#size = 0;
    this.#parts = [];
  }

  #createResponse(requestId: string): HttpResponse {
    const stream = this.#stream;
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
          'content-length': length,
          [REQUEST_ID]: requestId,
          ...headers,
        };
        stream.headers(status, Object.entries(fields).flat(), false);
        write(body, true);
      },
      begin(status, contentType, headers = {}) {
        headersSent = true;
        const fields = { 'content-type': contentType, [REQUEST_ID]: requestId, ...headers };
        stream.headers(status, Object.entries(fields).flat(), false);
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
