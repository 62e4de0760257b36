/**
 * One gRPC call on an HTTP/2 stream: request messages, response messages and a final status.
 *
 * Invariants: each call completes exactly once. A unary request is decoded only when complete. A handler
 * exception fails the call, never the connection. Nothing is written after the client cancels.
 */

import { gunzipSync } from 'node:zlib';
import type { Ports } from '../../foundation/ports.ts';
import type { Caller } from '../../service/caller.ts';
import type { RequestContext, ResponseMemory } from '../../service/service.ts';
import { SMALL_REQUEST_BYTES } from '../../wire/client/client_frames.ts';
import { queueParse } from '../admission/parse_queue.ts';
import { type RequestBudget, type Reservation, tooManyUploads } from '../admission/request_budget.ts';
import { BackpressureGate } from '../backpressure_gate.ts';
import { findHeader, type RequestHead } from '../http2/request_head.ts';
import type { Http2Stream, StreamReceiver } from '../http2/stream.ts';
import { LazySignal } from '../lazy_signal.ts';
import { requestContextOf } from '../request_contexts.ts';
import { etcdError, toGrpcError } from './etcd_errors.ts';
import type { CountedMethod, GrpcCounts } from './grpc_counts.ts';
import { LargeResponse, sendLargeMessage } from './large_response.ts';
import type { CallContext, Method, StreamCall, StreamHandler, StreamMethod, UnaryMethod } from './method.ts';
import type { GenericMessage } from './protobuf/message_type.ts';
import { WireReader } from './protobuf/wire_reader.ts';
import { CODE, type Code, errorTrailers, GrpcError, timeoutMsOf } from './status.ts';

const MAX_TIMEOUT_MS = 24 * 3_600_000;

interface CallHost {
  /** The methods and their metrics. */
  readonly counts: GrpcCounts;
  readonly maxMessageBytes: number;
  readonly maxValues: number;
  readonly budget: RequestBudget;
  readonly ports: Ports;
  /** Calls whose handlers are still running, even if the client has disconnected. */
  readonly running: RunningCalls;
  /** The local address that the client connected to. */
  readonly reachedAt?: string | undefined;
  readonly caller?: Caller | undefined;
  /** The memory budget for large responses. */
  readonly responseMemory?: ResponseMemory | undefined;
  /** Rejects if the caller may not send a large request. */
  admit(context: CallContext): Promise<void>;
  /** Logs an internal error. */
  onError(error: unknown, requestId?: string): void;
}

/** Limits concurrent handlers. A handler counts until it ends, even after a reset or disconnect. */
export class RunningCalls {
  readonly #limit: number;
  #count = 0;

  constructor(limit: number) {
    this.#limit = limit;
  }

  get count(): number {
    return this.#count;
  }

  begin(): boolean {
    if (this.#count >= this.#limit) return false;
    this.#count++;
    return true;
  }

  end(): void {
    this.#count--;
  }
}

class GrpcContext extends LazySignal implements CallContext {
  readonly timeoutMs: number | undefined;
  readonly reachedAt: string | undefined;
  readonly caller: Caller | undefined;
  readonly responseMemory: ResponseMemory | undefined;
  readonly request: RequestContext | undefined;
  readonly #head: RequestHead;

  /** @throws GrpcError */
  constructor(head: RequestHead, { reachedAt, caller, responseMemory }: CallHost) {
    super();
    this.#head = head;
    this.reachedAt = reachedAt;
    this.caller = caller;
    this.responseMemory = responseMemory;
    this.request = requestContextOf((name) => findHeader(head.fields, name));
    const timeout = findHeader(head.fields, 'grpc-timeout');
    this.timeoutMs = timeout === undefined ? undefined : Math.min(timeoutMsOf(timeout), MAX_TIMEOUT_MS);
  }

  metadata(name: string): string | undefined {
    return findHeader(this.#head.fields, name);
  }
}

const ACCEPTED_ENCODINGS = ['grpc-accept-encoding', 'identity,gzip'];

export function isGrpc(contentType: string | undefined): boolean {
  return (
    contentType === 'application/grpc' ||
    contentType === 'application/grpc+proto' ||
    contentType?.startsWith('application/grpc;') === true
  );
}

/** Starts a call. Returns undefined if the call was rejected immediately. */
export function beginCall(
  host: CallHost,
  stream: Http2Stream,
  head: RequestHead,
): StreamReceiver | undefined {
  try {
    const counted = host.counts.methods.get(head.path);
    if (counted === undefined) throw unknownMethod(head.path);
    const { method } = counted;
    const encoding = findHeader(head.fields, 'grpc-encoding') ?? 'identity';
    if (encoding !== 'identity' && encoding !== 'gzip') {
      sendError(stream, unsupportedEncoding(encoding), ACCEPTED_ENCODINGS);
      return undefined;
    }
    const context = new GrpcContext(head, host);
    // A stream's messages hold at most a key range.
    const maxBytes = method.kind === 'unary' ? host.maxMessageBytes : SMALL_REQUEST_BYTES;
    const assembler = new MessageAssembler(maxBytes, encoding === 'gzip');
    if (method.kind === 'unary') return new UnaryCall(host, stream, method, counted, context, assembler);
    return new StreamingCall(host, stream, method, counted, context, assembler);
  } catch (error) {
    sendError(stream, toGrpcError(error));
    return undefined;
  }
}

/** Keeps the name of the limit, which etcd's own message lacks. */
const overloadedError = ({ message }: Error): GrpcError =>
  new GrpcError(CODE.RESOURCE_EXHAUSTED, `grpc: too many requests in flight: ${message}`);

/** Ends a call before it starts. An error without a status means that the node has no room for it. */
export const refuseCall = (stream: Http2Stream, error: Error): void =>
  sendError(stream, error instanceof GrpcError ? error : overloadedError(error));

/** Sends a trailers-only error response. */
function sendError(stream: Http2Stream, error: GrpcError, more: readonly string[] = []): void {
  stream.headers(200, ['content-type', 'application/grpc', ...errorTrailers(error), ...more], true);
}

function unknownMethod(path: string): GrpcError {
  const [, service = '', name = ''] = path.split('/');
  return new GrpcError(CODE.UNIMPLEMENTED, `unknown method ${name} for service ${service}`);
}

function unsupportedEncoding(encoding: string): GrpcError {
  return new GrpcError(
    CODE.UNIMPLEMENTED,
    `grpc: Decompressor is not installed for grpc-encoding "${encoding.slice(0, 64)}"`,
  );
}

/** Writes a length-prefixed message and counts its bytes. Writes nothing if encoding throws. */
function writeMessage(stream: Http2Stream, method: Method, message: object, counts: GrpcCounts): void {
  const { out } = stream;
  if (method.kind === 'unary' && method.weigh !== undefined) out.ensure(method.weigh(message));
  const start = stream.beginData();
  try {
    const prefix = out.length;
    out.u8(0);
    out.u32(0);
    method.response.encodeGeneric(out, message);
    const bytes = out.length - prefix - 5;
    out.patchU32(prefix + 1, bytes);
    counts.sentBytes += bytes;
  } catch (error) {
    out.truncate(start);
    throw error;
  }
  stream.endData(start);
}

/** The heap that a pending write uses in addition to its stream. A pending read uses less. */
const UNARY_CALL_BYTES = 3 * 1024;

class UnaryCall implements StreamReceiver {
  readonly #host: CallHost;
  readonly #stream: Http2Stream;
  readonly #method: UnaryMethod;
  readonly #context: GrpcContext;
  readonly #assembler: MessageAssembler;
  readonly #counted: CountedMethod;
  #startedMs: number;
  #message: Message | undefined;
  /** Held from the arrival of a message that is large or incomplete, or whose stream stays open. */
  #reservation: Reservation | undefined;
  #admission: Promise<void> | undefined;
  #leaveParseQueue: (() => void) | undefined;
  /** Applies backpressure while a large response is streamed. */
  #turnstile: BackpressureGate | undefined;

  constructor(
    host: CallHost,
    stream: Http2Stream,
    method: UnaryMethod,
    counted: CountedMethod,
    context: GrpcContext,
    assembler: MessageAssembler,
  ) {
    this.#host = host;
    this.#stream = stream;
    this.#method = method;
    this.#context = context;
    this.#assembler = assembler;
    this.#counted = counted;
    this.#startedMs = counted.begin();
    stream.addHeap(UNARY_CALL_BYTES);
    stream.awaitsRequest = !stream.remoteEnded;
    if (stream.remoteEnded) this.data(Buffer.alloc(0), true);
  }

  data(bytes: Buffer, end: boolean): void {
    if (this.#stream.isClosed) return;
    try {
      this.#assembler.push(bytes, (message) => this.#onMessage(message));
      if (end) return this.#begin();
      const { bufferedBytes, declaredBytes } = this.#assembler;
      const heldBytes = this.#message?.length ?? 0;
      if (heldBytes + bufferedBytes > 0) this.#reserve(heldBytes + bufferedBytes, heldBytes + declaredBytes);
      if (this.#admission === undefined && heldBytes + bufferedBytes > SMALL_REQUEST_BYTES)
        this.#admit().catch((error: unknown) => this.#fail(error));
    } catch (error) {
      this.#fail(error);
    }
  }

  aborted(): void {
    this.#recordEnd(CODE.CANCELLED);
    this.#context.clientGone();
    this.#turnstile?.open();
  }

  onDrain(): void {
    this.#turnstile?.open();
  }

  goingAway(): void {
    this.#context.closing();
  }

  #onMessage(message: Message): void {
    if (this.#message !== undefined) {
      throw new GrpcError(
        CODE.INTERNAL,
        'grpc: received more than one message in a call without client streaming',
      );
    }
    this.#message = message;
    this.#host.counts.receivedBytes += message.length;
  }

  /** @throws GrpcError */
  #reserve(receivedBytes: number, sizeBytes = receivedBytes): void {
    this.#reservation ??= this.#host.budget.begin(this.#stream);
    if (!this.#reservation.update(receivedBytes, sizeBytes)) throw overloadedError(tooManyUploads());
  }

  #admit(): Promise<void> {
    this.#admission ??= this.#host.admit(this.#context);
    return this.#admission;
  }

  #recordEnd(code: Code): void {
    this.#assembler.release();
    this.#reservation?.release();
    this.#leaveParseQueue?.();
    this.#startedMs = this.#counted.end(this.#startedMs, code);
  }

  #begin(): void {
    const message = this.#message;
    if (message === undefined || this.#assembler.bufferedBytes > 0) {
      throw new GrpcError(CODE.INTERNAL, 'grpc: the request ended without a complete message');
    }
    this.#message = undefined;
    if (Buffer.isBuffer(message) && message.length <= SMALL_REQUEST_BYTES) this.#run(message);
    else this.#runLarge(message).catch((error: unknown) => this.#fail(error));
  }

  async #runLarge(message: Message): Promise<void> {
    this.#reserve(message.length);
    await this.#admit();
    if (this.#stream.isClosed) return;
    const parse = (bytes: Buffer): void => {
      if (this.#stream.isClosed) return;
      this.#reserve(bytes.length);
      this.#run(bytes);
    };
    await queueParse(
      this.#host.ports,
      { decode: () => bytesOf(message), parse },
      { onAborted: (run) => (this.#leaveParseQueue = run) },
    );
  }

  #run(message: Buffer): void {
    const request = this.#method.request.decodeFrom(new WireReader(message, this.#host.maxValues), 0);
    const { running } = this.#host;
    if (!running.begin()) throw new GrpcError(CODE.RESOURCE_EXHAUSTED, 'etcdserver: too many requests');
    let result: ReturnType<UnaryMethod['handle']>;
    try {
      result = this.#method.handle(request, this.#context);
    } catch (error) {
      running.end();
      throw error;
    }
    if (!(result instanceof Promise)) {
      running.end();
      this.#respond(result);
      return;
    }
    result.then(
      (response) => {
        if (response instanceof LargeResponse) {
          this.#sendLarge(response).finally(() => running.end());
          return;
        }
        running.end();
        this.#respond(response);
      },
      (error) => {
        running.end();
        this.#fail(error);
      },
    );
  }

  #respond(message: object): void {
    const stream = this.#stream;
    if (stream.isClosed) return;
    if (stream.isOverloaded) {
      this.#fail(new GrpcError(CODE.RESOURCE_EXHAUSTED, 'grpc: too many unread responses'));
      return;
    }
    const { out } = stream;
    const start = out.length;
    try {
      stream.grpcHeaders();
      writeMessage(stream, this.#method, message, this.#host.counts);
    } catch (error) {
      this.#recordEnd(CODE.INTERNAL);
      // Keep any headers already written, because they may have changed the HPACK table.
      this.#host.onError(error, this.#context.request?.id);
      if (out.length === start) sendError(stream, toGrpcError(error));
      else stream.trailers(errorTrailers(toGrpcError(error)));
      return;
    }
    stream.trailers(undefined);
    this.#recordEnd(CODE.OK);
  }

  async #sendLarge(result: LargeResponse): Promise<void> {
    if (this.#stream.isClosed) return;
    this.#turnstile = new BackpressureGate();
    try {
      const bytes = await sendLargeMessage(this.#stream, this.#method.response, result, this.#turnstile);
      this.#host.counts.sentBytes += bytes;
      this.#recordEnd(CODE.OK);
    } catch (error) {
      this.#recordEnd(CODE.INTERNAL);
      this.#host.onError(error, this.#context.request?.id);
    }
  }

  #fail(cause: unknown): void {
    if (this.#stream.isClosed) return;
    const error = toGrpcError(cause, this.#context.timeoutMs !== undefined);
    this.#recordEnd(error.code);
    if (error.code === CODE.INTERNAL && error !== cause) this.#host.onError(cause, this.#context.request?.id);
    sendError(this.#stream, error);
  }
}

class StreamingCall implements StreamReceiver, StreamCall<object> {
  readonly context: GrpcContext;
  readonly #host: CallHost;
  readonly #stream: Http2Stream;
  readonly #method: StreamMethod;
  readonly #assembler: MessageAssembler;
  readonly #countedMethod: CountedMethod;
  readonly #startedMs: number;
  #handler: StreamHandler<GenericMessage> | undefined;
  /** For an incomplete message. */
  #reservation: Reservation | undefined;
  #requests = 0;
  #headersSent = false;
  #closed = false;
  #isRunning = false;

  constructor(
    host: CallHost,
    stream: Http2Stream,
    method: StreamMethod,
    counted: CountedMethod,
    context: GrpcContext,
    assembler: MessageAssembler,
  ) {
    this.context = context;
    this.#host = host;
    this.#stream = stream;
    this.#method = method;
    this.#assembler = assembler;
    this.#countedMethod = counted;
    this.#startedMs = counted.begin();
    this.#isRunning = host.running.begin();
    if (!this.#isRunning) {
      counted.end(this.#startedMs, CODE.RESOURCE_EXHAUSTED);
      throw new GrpcError(CODE.RESOURCE_EXHAUSTED, 'etcdserver: too many requests');
    }
    try {
      const handler = method.open(this);
      if (this.#closed) handler.onClose();
      else this.#handler = handler;
    } catch (error) {
      this.end(error);
      return;
    }
    if (stream.remoteEnded) this.data(Buffer.alloc(0), true);
  }

  get hasSpace(): boolean {
    return this.#stream.hasSpace;
  }

  send(message: object): void {
    if (this.#closed) return;
    try {
      if (!this.#headersSent) {
        this.#headersSent = true;
        this.#stream.grpcHeaders();
      }
      writeMessage(this.#stream, this.#method, message, this.#host.counts);
    } catch (error) {
      this.end(error);
    }
  }

  end(cause?: unknown): void {
    if (this.#closed) return;
    const error = cause === undefined ? undefined : toGrpcError(cause);
    if (error?.code === CODE.INTERNAL && error !== cause) this.#host.onError(cause, this.context.request?.id);
    if (error !== undefined && !this.#headersSent) sendError(this.#stream, error);
    else {
      if (!this.#headersSent) this.#stream.grpcHeaders();
      this.#stream.trailers(error === undefined ? undefined : errorTrailers(error));
    }
    this.#release(error?.code ?? CODE.OK);
  }

  data(bytes: Buffer, end: boolean): void {
    if (this.#closed) return;
    try {
      this.#assembler.push(bytes, (message) => this.#onMessage(message));
      if (this.#closed) return;
      const { bufferedBytes, declaredBytes } = this.#assembler;
      if (bufferedBytes === 0) this.#reservation?.release();
      else {
        this.#reservation ??= this.#host.budget.begin();
        if (!this.#reservation.update(bufferedBytes, declaredBytes)) throw overloadedError(tooManyUploads());
      }
      if (!end) return;
      if (this.#assembler.bufferedBytes > 0 || (!this.#method.clientStreams && this.#requests === 0)) {
        throw new GrpcError(CODE.INTERNAL, 'grpc: the request ended without a complete message');
      }
      this.#handler?.onHalfClose();
    } catch (error) {
      this.end(error);
    }
  }

  aborted(): void {
    this.context.clientGone();
    this.#release(CODE.CANCELLED);
  }

  onDrain(): void {
    if (this.#closed) return;
    try {
      this.#handler?.onDrain();
    } catch (error) {
      this.end(error);
    }
  }

  goingAway(): void {
    this.context.closing();
    this.end(etcdError('Stopped'));
  }

  #onMessage(message: Message): void {
    if (this.#closed) return;
    // Reject a client that keeps sending requests without reading the responses.
    if (this.#stream.isOverloaded) {
      throw new GrpcError(CODE.RESOURCE_EXHAUSTED, 'grpc: too many unread responses');
    }
    const bytes = bytesOf(message);
    this.#requests++;
    this.#host.counts.receivedBytes += bytes.length;
    if (!this.#method.clientStreams && this.#requests > 1) {
      throw new GrpcError(
        CODE.INTERNAL,
        'grpc: received more than one message in a call without client streaming',
      );
    }
    this.#handler?.message(this.#method.request.decodeFrom(new WireReader(bytes), 0));
  }

  #release(code: Code): void {
    if (this.#closed) return;
    this.#closed = true;
    this.#countedMethod.end(this.#startedMs, code);
    this.#assembler.release();
    this.#reservation?.release();
    if (this.#isRunning) this.#host.running.end();
    const handler = this.#handler;
    this.#handler = undefined;
    handler?.onClose();
  }
}

const PREFIX_BYTES = 5;

/** A message that is large when decompressed, which therefore waits until its sender is admitted. */
interface Compressed {
  readonly length: number;
  /** @throws GrpcError */
  inflate(): Buffer;
}
type Message = Buffer | Compressed;

const bytesOf = (message: Message): Buffer => ('inflate' in message ? message.inflate() : message);

/**
 * Reassembles gRPC messages from a byte stream.
 *
 *     message := compressed:u8 length:u32be bytes
 *
 * Invariants:
 * - The size limit applies both before and after decompression.
 * - Memory is allocated as bytes arrive, not from the declared length.
 */
export class MessageAssembler {
  /** The size of the incomplete message so far. */
  bufferedBytes = 0;
  readonly #maxBytes: number;
  readonly #gzip: boolean;
  #parts: Buffer[] = [];

  /** @param gzip whether the client declared gzip as the encoding of compressed messages */
  constructor(maxBytes: number, gzip: boolean) {
    this.#maxBytes = maxBytes;
    this.#gzip = gzip;
  }

  /** The size of the incomplete message in the end, as far as its prefix has arrived. */
  get declaredBytes(): number {
    if (this.bufferedBytes < PREFIX_BYTES) return this.bufferedBytes;
    return PREFIX_BYTES + this.#lengthOf(this.#parts[0]!);
  }

  /**
   * Adds bytes and calls `onMessage` for each complete message, which may be a view of `bytes`.
   * @throws GrpcError
   */
  push(bytes: Buffer, onMessage: (message: Message) => void): void {
    if (bytes.length === 0) return;
    if (this.bufferedBytes === 0) {
      const rest = this.#emitComplete(bytes, onMessage);
      if (rest.length > 0) this.#buffer(rest);
      return;
    }
    this.#buffer(bytes);
    if (this.bufferedBytes < PREFIX_BYTES) return;
    const first = this.#parts[0]!;
    if (first.length < PREFIX_BYTES) this.#join();
    if (this.bufferedBytes < this.declaredBytes) return;
    const all = this.#join();
    this.release();
    const rest = this.#emitComplete(all, onMessage);
    if (rest.length > 0) this.#buffer(rest);
  }

  /** Discards the buffered bytes. */
  release(): void {
    this.bufferedBytes = 0;
    this.#parts = [];
  }

  /** Emits the complete messages at the start of `bytes` and returns the remainder. */
  #emitComplete(bytes: Buffer, onMessage: (message: Message) => void): Buffer {
    let at = 0;
    while (bytes.length - at >= PREFIX_BYTES) {
      const rest = at === 0 ? bytes : bytes.subarray(at);
      const length = this.#lengthOf(rest);
      if (rest.length < PREFIX_BYTES + length) break;
      at += PREFIX_BYTES + length;
      const message = rest.subarray(PREFIX_BYTES, PREFIX_BYTES + length);
      onMessage(rest[0] === 0 ? message : this.#decompress(message));
    }
    return at === 0 ? bytes : bytes.subarray(at);
  }

  #lengthOf(prefix: Buffer): number {
    if (prefix[0]! > 1) throw new GrpcError(CODE.INTERNAL, 'grpc: malformed message prefix');
    const length = prefix.readUInt32BE(1);
    if (length > this.#maxBytes) {
      throw new GrpcError(
        CODE.RESOURCE_EXHAUSTED,
        `grpc: received message larger than max (${length} vs. ${this.#maxBytes})`,
      );
    }
    return length;
  }

  #buffer(bytes: Buffer): void {
    this.bufferedBytes += bytes.length;
    // Copy, so that a small part does not retain the whole received chunk.
    this.#parts.push(Buffer.from(bytes));
  }

  #join(): Buffer {
    const all = this.#parts.length === 1 ? this.#parts[0]! : Buffer.concat(this.#parts);
    this.#parts = [all];
    return all;
  }

  #decompress(message: Buffer): Message {
    if (!this.#gzip) {
      throw new GrpcError(CODE.INTERNAL, 'grpc: compressed flag set with identity or empty encoding');
    }
    const inflate = (): Buffer => {
      const inflated = gunzip(message, this.#maxBytes);
      if (inflated !== undefined) return inflated;
      const text = `grpc: received message after decompression larger than max (${this.#maxBytes})`;
      throw new GrpcError(CODE.RESOURCE_EXHAUSTED, text);
    };
    if (this.#maxBytes <= SMALL_REQUEST_BYTES) return inflate();
    const { length } = message;
    return (
      (length > SMALL_REQUEST_BYTES ? undefined : gunzip(message, SMALL_REQUEST_BYTES)) ?? { length, inflate }
    );
  }
}

/** Returns undefined if the result would exceed `maxBytes`. */
function gunzip(message: Buffer, maxBytes: number): Buffer | undefined {
  try {
    return gunzipSync(message, { maxOutputLength: Math.max(1, maxBytes) });
  } catch (error) {
    if (error instanceof RangeError) return undefined;
    throw new GrpcError(CODE.INTERNAL, 'grpc: failed to decompress the received message');
  }
}
