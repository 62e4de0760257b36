/** Serves the gateway over HTTP/1.1, by passing sockets detected as HTTP/1.1 to Node's HTTP server. */
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http';
import { Socket } from 'node:net';
import type { ByteStream } from '../../streams/byte_stream.ts';
import { REQUEST_ID } from '../request_contexts.ts';
import {
  type Http1,
  type Http1Options,
  type HttpBodyStream,
  type HttpResponse,
  splitUrl,
} from './exchange.ts';
import { Http1Output } from './http1_output.ts';
import { ResponseBatcher } from './response_batcher.ts';

const MAX_HEADER_BYTES = 16 * 1024;
const HEADERS_TIMEOUT_MS = 10_000;
const REQUEST_TIMEOUT_MS = 60_000;
const KEEP_ALIVE_MS = 60_000;
const QUEUE_BYTES = 1024 * 1024;
const ABSOLUTE_TARGET = /^https?:\/\/([^/?]*)(.*)$/i;
const NO_BODY = Buffer.alloc(0);

export function http1Server(options: Http1Options): Http1 {
  return new Http1Server(options);
}

/**
 * Splits a target in absolute form, whose authority replaces the Host header (RFC 9112, section 3.2.2). A
 * target that matches neither that header nor this port is meant for another server, and matches no route.
 */
function absoluteTarget({
  url = '',
  headers,
  socket,
}: IncomingMessage): { authority: string; url: string } | undefined {
  const [, authority, rest = ''] = ABSOLUTE_TARGET.exec(url) ?? [];
  if (authority === undefined) return undefined;
  const isOwn = authority === headers.host || authority.endsWith(`:${socket.localPort}`);
  return isOwn ? { authority, url: rest } : undefined;
}

class Http1Server implements Http1 {
  readonly #server: Server;
  readonly #options: Http1Options;
  readonly #batcher: ResponseBatcher;
  /** Callbacks that end long-lived responses, each with its socket. */
  readonly #shutdownCallbacks = new Map<() => void, Socket>();
  readonly #closeRequested = new WeakSet<ByteStream>();
  readonly #outputs = new WeakMap<Socket, Http1Output>();

  constructor(options: Http1Options) {
    this.#options = options;
    this.#batcher = new ResponseBatcher(options.timers);
    this.#server = createServer(
      {
        maxHeaderSize: MAX_HEADER_BYTES,
        headersTimeout: HEADERS_TIMEOUT_MS,
        requestTimeout: REQUEST_TIMEOUT_MS,
        keepAliveTimeout: KEEP_ALIVE_MS,
        connectionsCheckingInterval: HEADERS_TIMEOUT_MS / 2,
      },
      (request, response) => this.#onRequest(request, response),
    );
    // This server never calls listen(). Without the event, Node would not track connections or enforce the
    // idle and request timeouts.
    this.#server.emit('listening');
  }

  accept(stream: ByteStream): void {
    if (!(stream instanceof Socket)) {
      stream.destroy();
      return;
    }
    this.#outputs.set(stream, new Http1Output(stream, this.#options.responseBudget, this.#batcher));
    this.#server.emit('connection', stream);
  }

  closeAfterResponse(stream: ByteStream): void {
    this.#closeRequested.add(stream);
    for (const [run, socket] of [...this.#shutdownCallbacks]) if (socket === stream) run();
  }

  goAway(): void {
    this.#server.close();
    for (const run of [...this.#shutdownCallbacks.keys()]) run();
    this.#server.closeIdleConnections();
  }

  destroy(): void {
    this.#server.close();
    this.#server.closeAllConnections();
  }

  #onRequest(request: IncomingMessage, response: ServerResponse): void {
    const output = this.#outputs.get(request.socket);
    if (output === undefined) throw new TypeError('a request of a connection that was not taken');
    if (this.#closeRequested.has(request.socket)) response.setHeader('connection', 'close');
    // Ignore the error here, because the response is notified too.
    request.on('error', () => undefined);
    const absolute = absoluteTarget(request);
    const header = (name: string): string | undefined => {
      if (absolute !== undefined && name === 'host') return absolute.authority;
      const value = request.headers[name];
      return Array.isArray(value) ? value[0] : value;
    };
    const handle = (body: Buffer): void => {
      const context = this.#options.ids.contextOf(header);
      this.#options.handler(
        {
          method: request.method ?? '',
          ...splitUrl(absolute?.url ?? request.url ?? ''),
          header,
          body,
          reachedAt: request.socket.localAddress,
          remote: request.socket,
          room: output.memory,
          context,
        },
        this.#wrapResponse(response, output, context.id),
      );
    };
    const { 'content-length': length, 'transfer-encoding': coding } = request.headers;
    // Fast path for requests without a body, which includes most reads.
    if (length === undefined && coding === undefined) handle(NO_BODY);
    else this.#readBody(request, response, handle);
  }

  #readBody(request: IncomingMessage, response: ServerResponse, handle: (body: Buffer) => void): void {
    const { maxBodyBytes } = this.#options;
    const parts: Buffer[] = [];
    let size = 0;
    request.on('data', (part: Buffer) => {
      size += part.length;
      if (size <= maxBodyBytes) parts.push(part);
      else if (!response.headersSent) {
        response.writeHead(413, { connection: 'close', 'content-length': 0 }).end();
        parts.length = 0;
        request.unpipe();
        request.resume();
      }
    });
    request.on('end', () => {
      if (size <= maxBodyBytes) handle(parts.length === 1 ? parts[0]! : Buffer.concat(parts));
    });
  }

  #wrapResponse(response: ServerResponse, output: Http1Output, requestId: string): HttpResponse {
    return {
      requestId,
      send(status, contentType, body, headers) {
        if (response.headersSent) return;
        const length = Buffer.byteLength(body);
        response.writeHead(status, {
          'content-type': contentType,
          'content-length': length,
          [REQUEST_ID]: requestId,
          ...headers,
        });
        output.sendBody(response, body);
      },
      begin(status, contentType, headers): HttpBodyStream {
        response.writeHead(status, { 'content-type': contentType, [REQUEST_ID]: requestId, ...headers });
        response.flushHeaders();
        return {
          get hasRoom() {
            return !response.destroyed && response.writableLength < QUEUE_BYTES && output.hasRoom;
          },
          chunk(part) {
            response.write(part);
            output.reportBacklog();
          },
          end: () => void response.end(),
          abort: () => void response.destroy(),
        };
      },
      onAborted: (run) => void response.on('close', run),
      onDrain: (run) => void response.on('drain', run),
      onGoingAway: (run) => {
        this.#shutdownCallbacks.set(run, response.req.socket);
        response.on('close', () => this.#shutdownCallbacks.delete(run));
      },
    };
  }
}
