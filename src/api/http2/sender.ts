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
import type { ByteStream } from '../../foundation/streams/byte_stream.ts';
import { ByteOutput } from './byte_output.ts';
import { beginFrame, DEFAULT_WINDOW, endFrame, FLAG, FRAME, MAX_FRAME_BYTES } from './frames.ts';
import { HeaderEncoder } from './hpack/encoder.ts';

/** An output buffer that has grown beyond this size is not reused. */
const MAX_REUSED_BUFFER_BYTES = 1024 * 1024;
const MAX_SOCKET_BACKLOG_BYTES = 1024 * 1024;
/** Buffered output of this size is flushed before the end of the turn. */
const EAGER_FLUSH_BYTES = 256 * 1024;

/** The sender's view of a stream that is blocked by flow control. */
export interface WaitingStream {
  /** The stream's flow control window for sending, in bytes. */
  readonly sendWindow: number;
  readonly queuedBytes: number;
  /** Sends up to `allowed` queued bytes and returns the number sent. */
  sendQueued(out: ByteOutput, allowed: number): number;
  /** Called when the queue is empty, so that pending trailers or the end of the stream can follow. */
  queueSent(): void;
}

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
  readonly #waiting = new Set<WaitingStream>();
  #waitingBytes = 0;

  constructor(socket: ByteStream) {
    this.#socket = socket;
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
  enqueue(stream: WaitingStream, addedBytes: number): void {
    this.#waiting.add(stream);
    this.#waitingBytes += addedBytes;
  }

  /** Drops a closed stream and its unsent data from the schedule. */
  removeStream(stream: WaitingStream): void {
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
