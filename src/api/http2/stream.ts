/**
 * The server side of one HTTP/2 stream: a request and its response.
 *
 * A response is `headers`, any number of messages (`beginData`/`endData`) and `trailers`, or just headers
 * that end the stream. Data blocked by flow control is queued here.
 *
 * Invariants:
 * - Nothing is written after END_STREAM or RST_STREAM.
 * - The exception is a response that ends before its request: RST_STREAM with NO_ERROR follows it (RFC 9113,
 *   section 8.1).
 * - The receiver is notified of an abort at most once, and never after both sides have ended.
 */

import type { ByteStream } from '../../foundation/streams/byte_stream.ts';
import { SMALL_REQUEST_BYTES } from '../../wire/client/client_frames.ts';
import type { ClientHeap } from '../admission/connection_gate.ts';
import type { RequestSource } from '../admission/request_budget.ts';
import { ByteOutput } from './byte_output.ts';
import {
  beginFrame,
  DEFAULT_WINDOW,
  endFrame,
  FLAG,
  FRAME,
  FRAME_HEADER_BYTES,
  MAX_FRAME_BYTES,
  REASON,
  writeReset,
  writeWindowUpdate,
} from './frames.ts';
import { HeaderEncoder } from './hpack.ts';

/** Receives a request's data and events. An exception from a callback closes the connection. */
export interface StreamReceiver {
  /** Delivers request data, which the receiver may retain. `end` marks the end of the request. */
  data(bytes: Buffer, end: boolean): void;
  /** Called when the client cancels or the connection closes. Later writes are not delivered. */
  aborted(): void;
  /** Called when `hasSpace` becomes true again. */
  onDrain(): void;
  /** Called when the connection starts to close. Long-lived responses should end. */
  goingAway(): void;
}

export interface StreamHost {
  readonly sender: Sender;
  readonly heap: ClientHeap;
  readonly maxQueuedBytes: number;
  /** False under backpressure: deferrable writes should wait. */
  readonly hasSpace: boolean;
  /** Schedules a flush at the end of the event loop turn. */
  flushSoon(): void;
  /** Called when both sides have ended the stream, or it was reset. */
  finished(stream: Http2Stream, resetLocally: boolean): void;
}

const STREAM_QUEUE_BYTES = 1024 * 1024;
/** Just enough for a request to turn out large, because one that waits for admission holds this much. */
export const FIRST_STREAM_WINDOW = SMALL_REQUEST_BYTES + 2 * MAX_FRAME_BYTES;
const STREAM_WINDOW = 1024 * 1024;

const grpcHeaders = (out: ByteOutput, encoder: HeaderEncoder): void => encoder.grpcHeaders(out);
const grpcOk = (out: ByteOutput, encoder: HeaderEncoder): void => encoder.grpcOk(out);

export class Http2Stream implements RequestSource {
  readonly id: number;
  readonly openedMs: number;
  receiver: StreamReceiver | undefined;
  /** The flow control window for sending, in bytes. A SETTINGS change can make it negative. */
  sendWindow: number;
  /** The flow control window for receiving, in bytes. */
  receiveWindow: number;
  /** True while the receiver waits for the complete request, which enables the request timeout. */
  awaitsRequest = false;
  remoteEnded = false;
  localEnded = false;
  /** True once any response data has been sent. */
  hasSentData = false;
  /** The request's `content-length`, or -1 if it has none. */
  contentLength = -1;
  /** The heap charged to this stream, in addition to the fixed cost of a call. */
  heapBytes = 0;
  receivedBytes = 0;
  /** How long the request has waited for admission. */
  waitedMs = 0;
  /** Response bytes queued by flow control. */
  queuedBytes = 0;
  readonly #host: StreamHost;
  #queue: Buffer[] = [];
  #headOffset = 0;
  /** Trailers to send after the queued data. null means gRPC status OK. */
  #trailers: readonly string[] | null | undefined;
  #trailersPending = false;
  #endPending = false;
  #needsDrain = false;
  #isPaused = false;
  #closed = false;

  constructor(id: number, host: StreamHost, receiveWindow: number, openedMs: number) {
    this.id = id;
    this.#host = host;
    this.sendWindow = host.sender.initialStreamWindow;
    this.receiveWindow = receiveWindow;
    this.openedMs = openedMs;
  }

  /** The buffer to write data to, between `beginData` and `endData`. */
  get out(): ByteOutput {
    return this.#host.sender.out;
  }

  /** True once the stream is closed for writing. */
  get isClosed(): boolean {
    return this.#closed || this.localEnded;
  }

  get hasQueued(): boolean {
    return this.queuedBytes > 0 || this.#trailersPending || this.#endPending;
  }

  /** False under backpressure: stop writing until `onDrain` is called. */
  get hasSpace(): boolean {
    if (this.isClosed) return false;
    const writable = this.queuedBytes < STREAM_QUEUE_BYTES && this.#host.hasSpace;
    if (!writable) {
      this.#needsDrain = true;
      this.#host.sender.hasPausedStreams = true;
    }
    return writable;
  }

  /** True if the client's backlog is so large that retryable requests should be rejected. */
  get isOverloaded(): boolean {
    return this.#host.sender.queuedBytes >= 2 * this.#host.maxQueuedBytes;
  }

  /** Charges heap to this stream, or releases it if `bytes` is negative. Closing releases the rest. */
  addHeap(bytes: number): void {
    if (this.isClosed) return;
    this.heapBytes += bytes;
    this.#host.heap.add(bytes);
  }

  /** The client may still send what is left of its window. */
  pause(): void {
    this.#isPaused = true;
  }

  resume(): void {
    this.#isPaused = false;
    this.replenishWindow();
  }

  extendTimeout(ms: number): void {
    this.waitedMs += ms;
  }

  /** Call it after the receiver has seen new data, so that it can pause the stream first. */
  replenishWindow(): void {
    // Padding can use up the window of a small request.
    const lowBytes = this.receivedBytes > SMALL_REQUEST_BYTES ? STREAM_WINDOW / 2 : MAX_FRAME_BYTES;
    if (this.receiveWindow >= lowBytes || this.#isPaused || this.remoteEnded || this.#closed) return;
    writeWindowUpdate(this.out, this.id, STREAM_WINDOW - this.receiveWindow);
    this.receiveWindow = STREAM_WINDOW;
    this.#host.flushSoon();
  }

  /** Notifies a paused receiver if backpressure has ended. */
  notifyIfDrained(): void {
    if (!this.#needsDrain || !this.hasSpace) return;
    this.#needsDrain = false;
    this.receiver?.onDrain();
  }

  /** Writes the headers of a gRPC response. */
  grpcHeaders(): void {
    if (!this.isClosed) this.#host.sender.headers(this.id, false, grpcHeaders);
  }

  /**
   * Writes the response headers. If `end` is true, they complete the response.
   * REQUIRES: the headers fit in one frame.
   */
  headers(status: number, fields: readonly string[], end: boolean): void {
    if (this.isClosed) return;
    this.#host.sender.headers(this.id, end, (out, encoder) => encoder.block(out, status, fields));
    if (end) this.#endLocal();
    this.#host.flushSoon();
  }

  /**
   * Starts a DATA frame directly in the connection's output and returns its offset. No other frame may be
   * written before `endData`.
   * REQUIRES: the stream is writable.
   */
  beginData(): number {
    return beginFrame(this.#host.sender.out, FRAME.DATA, 0, this.id);
  }

  /** Completes the data started by `beginData`. Queues it if it cannot be sent as one frame now. */
  endData(start: number, end = false): void {
    const { sender } = this.#host;
    const { out } = sender;
    const size = out.length - start - FRAME_HEADER_BYTES;
    const allowed = Math.min(sender.window, this.sendWindow, sender.maxFrameBytes);
    if (!this.hasQueued && (size <= allowed || size === 0)) {
      sender.window -= size;
      this.sendWindow -= size;
      this.#sentData();
      if (end) out.buffer[start + 4] = FLAG.END_STREAM;
      endFrame(out, start);
      if (end) this.#endLocal();
    } else {
      this.#queue.push(out.takeFrom(start + FRAME_HEADER_BYTES));
      out.truncate(start);
      this.queuedBytes += size;
      this.#endPending ||= end;
      sender.enqueue(this, size);
    }
    this.#host.flushSoon();
  }

  /**
   * Ends the response with trailers. Undefined `fields` means gRPC status OK.
   * REQUIRES: the trailers fit in one frame.
   */
  trailers(fields: readonly string[] | undefined): void {
    if (this.isClosed) return;
    if (this.hasQueued) {
      this.#trailers = fields ?? null;
      this.#trailersPending = true;
      return;
    }
    this.#writeTrailers(fields);
    this.#host.flushSoon();
  }

  /** Closes the stream with RST_STREAM. */
  reset(reason: number): void {
    if (this.#closed) return;
    writeReset(this.#host.sender.out, this.id, reason);
    this.#finish(true);
    this.#host.flushSoon();
  }

  /** Resets the stream because of a client error, and notifies the receiver. */
  fail(reason: number): void {
    if (this.#closed) return;
    this.reset(reason);
    this.receiver?.aborted();
  }

  /** Called by `Sender`. Sends up to `allowed` queued bytes and returns the number sent. */
  sendQueued(out: ByteOutput, allowed: number): number {
    let sent = 0;
    if (this.queuedBytes > 0) {
      sent = Math.min(allowed, this.queuedBytes);
      if (sent <= 0) return 0;
      const last = this.#endPending && sent === this.queuedBytes;
      const start = beginFrame(out, FRAME.DATA, last ? FLAG.END_STREAM : 0, this.id);
      for (let left = sent; left > 0;) {
        const head = this.#queue[0]!;
        const part = head.subarray(this.#headOffset, this.#headOffset + left);
        out.bytes(part);
        left -= part.length;
        this.#headOffset += part.length;
        if (this.#headOffset < head.length) continue;
        this.#queue.shift();
        this.#headOffset = 0;
      }
      endFrame(out, start);
      this.#sentData();
      this.queuedBytes -= sent;
      this.sendWindow -= sent;
    }
    return sent;
  }

  /** Called by `Sender` when the queue is empty. Sends pending trailers or completes a pending end. */
  queueSent(): void {
    if (this.#trailersPending) {
      this.#trailersPending = false;
      this.#writeTrailers(this.#trailers ?? undefined);
    } else if (this.#endPending) {
      this.#endLocal();
    }
  }

  /** Called by the connection when the request is complete. */
  remoteEnd(): void {
    this.remoteEnded = true;
    this.awaitsRequest = false;
    if (this.localEnded) this.#finish(false);
  }

  /** Called by the connection when the client resets the stream or the connection closes. */
  abort(): void {
    if (this.#closed) return;
    this.#finish(false);
    this.receiver?.aborted();
  }

  #sentData(): void {
    this.hasSentData = true;
    this.#host.sender.responseFrames++;
  }

  #writeTrailers(fields: readonly string[] | undefined): void {
    const { sender } = this.#host;
    if (fields === undefined) sender.headers(this.id, true, grpcOk);
    else sender.headers(this.id, true, (out, encoder) => encoder.block(out, 0, fields));
    this.#endLocal();
  }

  #endLocal(): void {
    this.localEnded = true;
    if (!this.remoteEnded) {
      // The response is complete, so stop the client from sending the rest of the request.
      writeReset(this.#host.sender.out, this.id, REASON.NO_ERROR);
      this.#finish(true);
    } else {
      this.#finish(false);
    }
  }

  #finish(resetLocally: boolean): void {
    if (this.#closed) return;
    this.#closed = true;
    this.#host.sender.removeStream(this);
    this.queuedBytes = 0;
    this.#queue = [];
    this.#trailersPending = false;
    this.#endPending = false;
    this.#host.finished(this, resetLocally);
  }
}

/** An output buffer that has grown beyond this size is not reused. */
const MAX_REUSED_BUFFER_BYTES = 1024 * 1024;
const MAX_SOCKET_BACKLOG_BYTES = 1024 * 1024;
/** Buffered output of this size is flushed before the end of the turn. */
const EAGER_FLUSH_BYTES = 256 * 1024;

/**
 * The send side of an HTTP/2 connection. It batches the frames of an event loop turn into one write, and
 * schedules data blocked by flow control.
 *
 * Invariants:
 * - A stream's bytes are sent in order.
 * - Blocked streams are served round-robin, one frame each.
 * - Neither the stream window nor the connection window is exceeded.
 * - At most `MAX_SOCKET_BACKLOG_BYTES` of queued data are passed to a socket that is not draining.
 */
export class Sender {
  readonly out = new ByteOutput(16 * 1024);
  readonly encoder = new HeaderEncoder();
  /** The connection's flow control window for sending, in bytes. */
  window = DEFAULT_WINDOW;
  initialStreamWindow = DEFAULT_WINDOW;
  /** Maximum payload size of frames sent to the client. */
  maxFrameBytes = MAX_FRAME_BYTES;
  /** Total number of response frames written. */
  responseFrames = 0;
  /** True if any stream has seen backpressure and awaits a drain notification. */
  hasPausedStreams = false;
  readonly #socket: ByteStream;
  readonly #heap: ClientHeap;
  readonly #waiting = new Set<Http2Stream>();
  #waitingBytes = 0;

  constructor(socket: ByteStream, heap: ClientHeap) {
    this.#socket = socket;
    this.#heap = heap;
  }

  /** All unsent bytes: buffered, pending in the socket, or blocked by flow control. */
  get queuedBytes(): number {
    return this.out.length + this.#socket.writableLength + this.#waitingBytes;
  }

  get hasWaiting(): boolean {
    return this.#waitingBytes > 0;
  }

  /** Unsent bytes that flow control does not block. They drain as long as the client reads. */
  get socketBytes(): number {
    return this.out.length + this.#socket.writableLength;
  }

  get isFull(): boolean {
    return this.out.length >= EAGER_FLUSH_BYTES;
  }

  /** Registers newly queued data of a stream. */
  enqueue(stream: Http2Stream, addedBytes: number): void {
    this.#waiting.add(stream);
    this.#waitingBytes += addedBytes;
  }

  /** Drops a closed stream and its unsent data from the schedule. */
  removeStream(stream: Http2Stream): void {
    if (this.#waiting.delete(stream)) this.#waitingBytes -= stream.queuedBytes;
  }

  /** Sends as much queued data as the windows and the socket allow. Returns the number of bytes sent. */
  pump(): number {
    const before = this.#waitingBytes;
    let progress = this.#waiting.size > 0;
    while (progress && this.socketBytes < MAX_SOCKET_BACKLOG_BYTES) {
      progress = false;
      for (const stream of this.#waiting) {
        const allowed = Math.min(this.window, stream.sendWindow, this.maxFrameBytes);
        const sent = stream.sendQueued(this.out, allowed);
        this.window -= sent;
        this.#waitingBytes -= sent;
        if (sent > 0) progress = true;
        if (stream.queuedBytes === 0) {
          this.#waiting.delete(stream);
          stream.queueSent();
        }
        if (this.socketBytes >= MAX_SOCKET_BACKLOG_BYTES) break;
      }
    }
    return before - this.#waitingBytes;
  }

  flush(): void {
    const { out } = this;
    if (out.length === 0 || this.#socket.destroyed) return;
    this.#socket.write(out.view());
    // Reuse the buffer only if the OS accepted all of it. Otherwise the socket still references it.
    if (this.#socket.writableLength === 0 && out.buffer.length <= MAX_REUSED_BUFFER_BYTES) out.reset();
    else out.renew();
    if (!this.#heap.keepsBuffers(out.buffer.length)) out.renew(0);
  }

  /** Writes a HEADERS frame. The `write` callback encodes its header block. */
  headers(streamId: number, end: boolean, write: (out: ByteOutput, encoder: HeaderEncoder) => void): void {
    this.responseFrames++;
    const flags = FLAG.END_HEADERS | (end ? FLAG.END_STREAM : 0);
    const start = beginFrame(this.out, FRAME.HEADERS, flags, streamId);
    write(this.out, this.encoder);
    endFrame(this.out, start);
  }
}
