/** Serves the gateway over HTTP/1.1, by passing sockets detected as HTTP/1.1 to Node's HTTP server. */

import {
  createServer,
  type IncomingMessage,
  type Server,
  type ServerResponse,
  STATUS_CODES,
} from 'node:http';
import { Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import { KvError } from '../../foundation/errors.ts';
import type { Timers } from '../../foundation/ports.ts';
import type { ByteStream } from '../../foundation/streams/byte_stream.ts';
import type { AdmittedClient } from '../admission/admission.ts';
import { REFUSED_TIMEOUT_MS, sendRefusal } from '../admission/refusal.ts';
import { earnedMs } from '../admission/request_budget.ts';
import { exceedsFieldLimit, MAX_HEAD_BYTES } from '../http2/request_head.ts';
import { REQUEST_ID } from '../request_contexts.ts';
import type { ConnectionBudget } from '../response_budget.ts';
import {
  type Http1,
  type Http1Options,
  type HttpBodyStream,
  type HttpResponse,
  type IncomingRequest,
  NO_CONTENT,
  STREAM_HEADERS,
  splitUrl,
} from './exchange.ts';
import { encodeRefusal } from './http_refusal.ts';
import { PipelinedRequests } from './pipelined_requests.ts';
import {
  BodyCollector,
  HEAD_TOO_LARGE,
  overloadedProblem,
  PROBLEM_TYPE,
  RETRY_SOON,
} from './request_limits.ts';

const HEADERS_TIMEOUT_MS = 10_000;
const REQUEST_TIMEOUT_MS = 60_000;
const KEEP_ALIVE_MS = 60_000;
const QUEUE_BYTES = 1024 * 1024;
/** Heap charged for each request until its response begins. It is sized for a write; a read uses less. */
const PENDING_BYTES = 12 * 1024;
const ABSOLUTE_TARGET = /^https?:\/\/([^/?]*)(.*)$/i;
/** With a client certificate, a socket has more `close` listeners than Node.js expects by default. */
const MAX_SOCKET_LISTENERS = 20;
const NO_PARSER = 'the node cannot serve HTTP/1.1 under this runtime: use HTTP/2, or run it with Node.js';
const CLOSE = { connection: 'close' };
const NO_BODY = Buffer.alloc(0);
/** The statuses of the parser's errors. Any other is 400. */
const CLIENT_ERRORS: Readonly<Record<string, number>> = {
  ERR_HTTP_REQUEST_TIMEOUT: 408,
  HPE_CHUNK_EXTENSIONS_OVERFLOW: 413,
  HPE_HEADER_OVERFLOW: 431,
};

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

/** Replaces Node's handler, which answers a long URL without a body and then resets the connection. */
function onClientError({ code = '' }: Pick<NodeJS.ErrnoException, 'code'>, socket: Duplex): void {
  const status = CLIENT_ERRORS[code] ?? 400;
  // Node has no public way to the response in progress, which a second response would corrupt.
  const mayRespond = socket.writable && Reflect.get(socket, '_httpMessage')?._headerSent !== true;
  const head = `HTTP/1.1 ${status} ${STATUS_CODES[status]}\r\nconnection: close\r\n`;
  if (status !== 431) {
    if (mayRespond) socket.write(`${head}\r\n`);
    socket.destroy();
  } else if (mayRespond) {
    // Keep reading until the client closes or the headers time out, so that no reset overtakes the response.
    const fields = `content-type: ${PROBLEM_TYPE}\r\ncontent-length: ${HEAD_TOO_LARGE.length}\r\n`;
    socket.end(`${head}${fields}\r\n${HEAD_TOO_LARGE}`);
  } else if (!socket.writableEnded) socket.destroy();
}

class Http1Server implements Http1 {
  readonly #server: Server;
  readonly #options: Http1Options;
  readonly #batcher: ResponseBatcher;
  /** Callbacks that end long-lived responses, each with its socket. */
  readonly #shutdownCallbacks = new Map<() => void, Socket>();
  readonly #closeRequested = new WeakSet<ByteStream>();
  readonly #pipelines = new WeakMap<Socket, PipelinedRequests>();
  readonly #outputs = new WeakMap<Socket, Http1Output>();
  /** The requests whose bodies have not ended. */
  readonly #uploads = new Map<IncomingMessage, { deadlineMs: number }>();
  #isLeaving = false;

  constructor(options: Http1Options) {
    this.#options = options;
    this.#batcher = new ResponseBatcher(options.ports.timers);
    this.#server = createServer(
      {
        maxHeaderSize: MAX_HEAD_BYTES,
        headersTimeout: HEADERS_TIMEOUT_MS,
        // `checkUploads` replaces it.
        requestTimeout: 0,
        keepAliveTimeout: KEEP_ALIVE_MS,
        connectionsCheckingInterval: HEADERS_TIMEOUT_MS / 2,
      },
      (request, response) => this.#onRequest(request, response),
    );
    this.#server.on('clientError', onClientError);
    // This server never calls listen(). Without the event, Node would not track connections or enforce the
    // idle and header timeouts.
    this.#server.emit('listening');
  }

  accept(stream: ByteStream, client: AdmittedClient): void {
    if (!(stream instanceof Socket)) {
      stream.destroy();
      return;
    }
    stream.setMaxListeners(MAX_SOCKET_LISTENERS);
    this.#outputs.set(stream, new Http1Output(stream, client, this.#batcher));
    this.#server.emit('connection', stream);
    const { ports } = this.#options;
    if (stream.listenerCount('data') > 0) {
      this.#pipelines.set(stream, new PipelinedRequests(stream, client.heap, ports));
      return;
    }
    // Bun's server ignores a socket that it has not accepted itself, so no parser reads this one.
    const timer = ports.timers.after(REFUSED_TIMEOUT_MS, () => stream.destroy());
    stream.on('close', () => timer.cancel());
    sendRefusal(stream, new KvError('UNSUPPORTED', NO_PARSER), encodeRefusal);
  }

  closeAfterResponse(stream: ByteStream): void {
    this.#closeRequested.add(stream);
    for (const [run, socket] of [...this.#shutdownCallbacks]) if (socket === stream) run();
  }

  checkUploads(nowMs: number): void {
    for (const [request, { deadlineMs }] of this.#uploads) {
      const isOver = request.complete || request.socket.destroyed;
      if (!isOver && nowMs < deadlineMs) continue;
      this.#uploads.delete(request);
      if (!isOver) onClientError({ code: 'ERR_HTTP_REQUEST_TIMEOUT' }, request.socket);
    }
  }

  goAway(): void {
    this.#isLeaving = true;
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
    const pipeline = this.#pipelines.get(request.socket);
    if (output === undefined || pipeline === undefined)
      throw new TypeError('received a request on an unregistered connection');
    // The parser finishes its chunk even if the connection has been closed.
    if (request.socket.destroyed) return;
    if (this.#closeRequested.has(request.socket)) response.setHeader('connection', 'close');
    // Ignore the error here, because the response is notified too.
    request.on('error', () => undefined);
    const absolute = absoluteTarget(request);
    const header = (name: string): string | undefined => {
      if (absolute !== undefined && name === 'host') return absolute.authority;
      const value = request.headers[name];
      return Array.isArray(value) ? value[0] : value;
    };
    const context = this.#options.ids.contextOf(header);
    const answer = this.#wrapResponse(response, output, context.id);
    if (exceedsFieldLimit(request.rawHeaders)) return answer.send(431, PROBLEM_TYPE, HEAD_TOO_LARGE, CLOSE);
    const budget = output.client.requests;
    const problem = response.socket === null ? pipeline.add(response) : undefined;
    if (problem !== undefined) return answer.send(429, PROBLEM_TYPE, problem, RETRY_SOON);
    const handle = (body: IncomingRequest['body']): void =>
      pipeline.start(() => start(body), body instanceof Promise ? 0 : body.length);
    const start = (body: IncomingRequest['body']): void => {
      const refusal = response.socket === null ? output.memory.refusal : undefined;
      if (refusal !== undefined)
        return answer.send(429, PROBLEM_TYPE, overloadedProblem(refusal), RETRY_SOON);
      this.#options.handler(
        {
          method: request.method ?? '',
          ...splitUrl(absolute?.url ?? request.url ?? ''),
          header,
          body,
          reachedAt: request.socket.localAddress,
          remote: request.socket,
          responseMemory: output.memory,
          context,
        },
        answer,
      );
    };
    const { 'content-length': length, 'transfer-encoding': coding } = request.headers;
    // Fast path for requests without a body, which includes most reads.
    if (length === undefined && coding === undefined) return handle(NO_BODY);
    const upload = { deadlineMs: this.#options.ports.clock.monotonicMs() + REQUEST_TIMEOUT_MS };
    const body = new BodyCollector(
      { maxBodyBytes: this.#options.maxBodyBytes, budget },
      request.url?.length ?? 0,
      {
        source: {
          pause: () => request.pause(),
          resume: () => request.resume(),
          extendTimeout: (ms) => (upload.deadlineMs += ms),
        },
        declaredBytes: length === undefined ? undefined : Number(length),
        handle,
        // After a 429 the rest of the upload is dropped, because a close would reset a client that sends on.
        reject: (status, problem, headers) =>
          answer.send(status, PROBLEM_TYPE, problem, status === 429 ? headers : { ...CLOSE, ...headers }),
      },
    );
    let missingBytes = Number(length);
    this.#uploads.set(request, upload);
    response.on('close', () => body.release());
    request.on('data', (part: Buffer) => {
      missingBytes -= part.length;
      upload.deadlineMs += earnedMs(part.length);
      body.push(part, missingBytes === 0);
    });
    request.on('end', () => {
      this.#uploads.delete(request);
      body.push(NO_BODY, true);
    });
  }

  #wrapResponse(response: ServerResponse, output: Http1Output, requestId: string): HttpResponse {
    const { timers } = this.#options.ports;
    const onAborted = (run: () => void): void =>
      output.isClosed ? timers.soon(run) : void response.on('close', run);
    const isLeaving = (): boolean => this.#isLeaving;
    const { heap } = output.client;
    heap.add(PENDING_BYTES);
    return {
      requestId,
      send(status, contentType, body, headers) {
        if (response.headersSent) return;
        heap.add(-PENDING_BYTES);
        // A client that kept the connection would hold up the shutdown.
        if (isLeaving()) response.setHeader('connection', 'close');
        const length = Buffer.byteLength(body);
        if (status === NO_CONTENT) response.writeHead(status, { [REQUEST_ID]: requestId, ...headers });
        else
          response.writeHead(status, {
            'content-type': contentType,
            'content-length': length,
            [REQUEST_ID]: requestId,
            ...headers,
          });
        output.sendBody(response, body);
      },
      begin(status, contentType, headers): HttpBodyStream {
        if (!response.headersSent) heap.add(-PENDING_BYTES);
        response.writeHead(status, {
          'content-type': contentType,
          [REQUEST_ID]: requestId,
          ...STREAM_HEADERS,
          ...headers,
        });
        response.flushHeaders();
        return {
          get hasSpace() {
            return !response.destroyed && response.writableLength < QUEUE_BYTES && output.hasSpace;
          },
          get isClosed() {
            return response.destroyed;
          },
          chunk(part) {
            output.memory.writtenBytes += part.length;
            output.countIfPipelined(response, part.length);
            response.write(part);
            output.reportBacklog();
          },
          end: () => void response.end(),
          abort: () => void response.destroy(),
        };
      },
      onAborted,
      // A socket that accepts everything drains within the turn, so a fast reader would hold the event loop.
      onDrain: (run) => void response.on('drain', () => timers.afterIo(run)),
      onGoingAway: (run) => {
        this.#shutdownCallbacks.set(run, response.req.socket);
        onAborted(() => this.#shutdownCallbacks.delete(run));
      },
    };
  }
}

const CHUNK_BYTES = 256 * 1024;
const MAX_BATCHED_BYTES = 8 * 1024;

/**
 * The output of one HTTP/1.1 connection. It charges unread bytes to the response budget, and sends large
 * bodies in chunks to detect whether the client is reading.
 *
 * Invariants: chunks are sent in order. Closing the connection immediately releases the unsent remainder.
 */
class Http1Output {
  readonly client: AdmittedClient;
  readonly memory: ConnectionBudget;
  readonly #socket: Socket;
  readonly #batcher: ResponseBatcher;
  /** Body bytes not yet written to the socket. */
  #waitingBytes = 0;
  /** What pipelined responses hold until they get the socket: together, and each. */
  #bufferedBytes = 0;
  readonly #pipelinedBytes = new WeakMap<ServerResponse, number>();

  constructor(socket: Socket, client: AdmittedClient, batcher: ResponseBatcher) {
    this.#socket = socket;
    this.#batcher = batcher;
    this.client = client;
    this.memory = client.answers;
    socket.on('drain', () => {
      this.memory.recordProgress();
      this.reportBacklog();
    });
  }

  get isClosed(): boolean {
    return this.#socket.destroyed;
  }

  /** False under backpressure: deferrable writes should wait. */
  get hasSpace(): boolean {
    // The response that has the socket must go on, or those behind it would never leave.
    return (
      this.memory.mayAddTo(this.#unreadBytes) || (this.#bufferedBytes > 0 && !this.#socket.writableNeedDrain)
    );
  }

  /** Reports the unread output to the budget. Call it after every write. */
  reportBacklog(): void {
    this.memory.setOutput(this.#unreadBytes);
  }

  get #unreadBytes(): number {
    return this.#waitingBytes + this.#bufferedBytes + this.#socket.writableLength;
  }

  /** Sends the body and ends a response whose headers are set. */
  sendBody(response: ServerResponse, body: string | Buffer): void {
    this.memory.writtenBytes += body.length;
    const isWhole = typeof body === 'string' || body.length <= CHUNK_BYTES;
    if (isWhole) this.countIfPipelined(response, body.length);
    if (body.length <= MAX_BATCHED_BYTES) {
      this.#batcher.end(response, body, () => this.reportBacklog());
      return;
    }
    if (isWhole) response.end(body);
    else this.#sendChunks(response, body);
    this.reportBacklog();
  }

  /** Node buffers what is written to a response behind an earlier one, where the socket does not show it. */
  countIfPipelined(response: ServerResponse, bytes: number): void {
    if (response.socket !== null) return;
    const before = this.#pipelinedBytes.get(response);
    this.#pipelinedBytes.set(response, (before ?? 0) + bytes);
    if (before === undefined)
      response.once('socket', () => {
        this.#bufferedBytes -= this.#pipelinedBytes.get(response) ?? 0;
        this.reportBacklog();
      });
    this.#bufferedBytes += bytes;
  }

  #sendChunks(response: ServerResponse, body: Buffer): void {
    let left = body;
    this.#waitingBytes += left.length;
    const proceed = (): void => {
      while (left.length > 0) {
        const chunk = left.subarray(0, CHUNK_BYTES);
        left = left.subarray(chunk.length);
        this.#waitingBytes -= chunk.length;
        if (left.length === 0) response.end(chunk);
        else if (!response.write(chunk)) break;
      }
      this.reportBacklog();
    };
    response.on('drain', proceed);
    response.on('close', () => {
      this.#waitingBytes -= left.length;
      left = body.subarray(0, 0);
    });
    proceed();
  }
}

interface QueuedResponse {
  readonly response: ServerResponse;
  readonly body: string;
  readonly encoding: 'utf8' | 'latin1';
  readonly onSent: () => void;
}

/**
 * Batches the small responses of one event loop turn and sends them together at its end.
 *
 * A response sent on its own has to wake the sleeping client, which costs more than the write. Batching
 * doubles a node's request throughput.
 */
class ResponseBatcher {
  readonly #timers: Timers;
  #queue: QueuedResponse[] = [];

  constructor(timers: Timers) {
    this.#timers = timers;
  }

  /**
   * Queues the body of a response whose headers are set. It is sent as a string, which Node joins with the
   * headers into one write.
   */
  end(response: ServerResponse, body: string | Buffer, onSent: () => void): void {
    if (this.#queue.length === 0) this.#timers.afterIo(() => this.#flush());
    const isText = typeof body === 'string';
    this.#queue.push({
      response,
      body: isText ? body : body.latin1Slice(),
      encoding: isText ? 'utf8' : 'latin1',
      onSent,
    });
  }

  #flush(): void {
    const waiting = this.#queue;
    this.#queue = [];
    for (const { response, body, encoding, onSent } of waiting) {
      response.end(body, encoding);
      onSent();
    }
  }
}
