/**
 * The server side of one HTTP/2 connection (RFC 9113), with prior knowledge as gRPC uses it. It does not
 * handle TLS, ignores priorities and never pushes.
 *
 * It bounds streams, header blocks and lists, frame sizes, CONTINUATIONs and queued output.
 *
 * Two token buckets stop floods (CVE-2019-9512 to 9518; rapid reset, CVE-2023-44487). Frames that cost work
 * without advancing a request, such as pings, settings, resets and empty data, consume tokens. Tokens refill
 * over time and with each response. A client that runs out is disconnected. Legitimate clients stay within
 * the limit at any request rate: the chattiest, built on gRPC's C core, send two WINDOW_UPDATEs and a ping
 * per response.
 *
 * Invariants:
 * - Requests start in stream id order.
 * - A stream error resets only that stream. Any other error closes the connection with GOAWAY and a reason.
 * - The output of one event loop turn is sent in one write.
 * - Every header block is decoded, even for a rejected stream, to keep the HPACK state in sync.
 * - Flow control windows are replenished as data arrives, except that of a paused stream. Receivers bound
 *   their own buffering.
 * - Frames on a stream that the server has reset are ignored, because the client may not have seen the reset
 *   yet.
 */

import { PendingMap } from '../../foundation/maps/pending_map.ts';
import { TokenBucket } from '../../foundation/pacing/token_bucket.ts';
import type { Ports } from '../../foundation/ports.ts';
import type { ByteStream } from '../../foundation/streams/byte_stream.ts';
import type { RemoteEnd } from '../../service/caller.ts';
import type { ClientHeap } from '../admission/connection_gate.ts';
import { earnedMs } from '../admission/request_budget.ts';
import { RequestPace, weightOf } from '../admission/request_pace.ts';
import { CLOSING } from '../reconnect_queue.ts';
import type { ConnectionBudget } from '../response_budget.ts';
import {
  DEFAULT_WINDOW,
  FLAG,
  FRAME,
  FrameReader,
  Http2Error,
  MAX_FRAME_BYTES,
  MAX_WINDOW,
  PREFACE,
  REASON,
  readU32,
  SETTING,
  writeGoAway,
  writePing,
  writeReset,
  writeSettings,
  writeSettingsAck,
  writeWindowUpdate,
} from './frames.ts';
import { HeaderDecoder, type HeaderList } from './hpack.ts';
import {
  areTrailers,
  exceedsFieldLimit,
  findHeader,
  MAX_HEAD_BYTES,
  parseRequestHead,
  type RequestHead,
} from './request_head.ts';
import { FIRST_STREAM_WINDOW, Http2Stream, Sender, type StreamHost, type StreamReceiver } from './stream.ts';

export interface Http2Limits {
  readonly maxStreams: number;
  /** Output backlog at which the server stops reading from the client. */
  readonly maxQueuedBytes: number;
  /** A client that is silent for this long is disconnected. It is pinged after half this time. */
  readonly idleTimeoutMs: number;
  /** Timeout for the client's first SETTINGS frame. */
  readonly handshakeTimeoutMs: number;
  /** Timeout for receiving a complete request on streams that set `awaitsRequest`. */
  readonly requestTimeoutMs: number;
}

export interface Http2Options {
  readonly limits: Http2Limits;
  readonly ports: Ports;
  /** This connection's share of the response memory budget. */
  readonly responseBudget: ConnectionBudget;
  /** Is charged for each open stream. */
  readonly heap: ClientHeap;
  /**
   * Called for each new request. Returns the receiver for its body, or undefined if the response was already
   * sent.
   */
  request(stream: Http2Stream, head: RequestHead, end: boolean): StreamReceiver | undefined;
  /** Called when the client hits a limit. The message comes from a small fixed set. */
  onLimitHit(message: string): void;
  /** Reports an internal error: a receiver threw, and the connection is being closed. */
  onError(error: unknown): void;
  /** Called exactly once when the connection closes. */
  closed(connection: Http2Connection, reason: string): void;
}

/** The reset burst allowed on top of `maxStreams`, since a client may cancel all its streams at once. */
const RESET_BURST = 1_000;
const MAX_RESET_BURST = 10_000;
const RESETS_PER_SECOND = 1_000;
const IDLE_FRAME_BURST = 20_000;
const IDLE_FRAMES_PER_SECOND = 10_000;
/** Tokens for unproductive frames that the client earns per response frame. */
const TOKENS_PER_RESPONSE_FRAME = 4;
/** After this much work a connection lets others run: a few compressed bytes can ask for much. */
const MAX_BUSY_MS = 25;
/** A short call has at most this many frames, and any of them may start its work. */
const FRAMES_PER_CALL = 4;
const LINGER_MS = 1_000;
/** Time allowed after the first GOAWAY for requests already in transit to arrive. */
const GOAWAY_GRACE_MS = 1_000;
const MAX_STREAM_ID = 2 ** 31 - 1;
const PING_BYTES = Buffer.from('kvorum?!', 'latin1');

const HEADER_TABLE_BYTES = 4_096;
/** A header block of `MAX_HEAD_BYTES` fits in this many frames of the smallest size limit. */
const MAX_CONTINUATIONS = 16;
const CONNECTION_WINDOW = 16 * 1024 * 1024;
const MAX_SETTINGS = 64;
const SETTINGS_COST = 20;
const EMPTY_DATA_COST = 20;
const RAPID_RESET_MS = 50;

/** A header block that awaits CONTINUATION frames. */
interface PartialHeaderBlock {
  readonly streamId: number;
  readonly end: boolean;
  readonly parts: Buffer[];
  bytes: number;
}

export class Http2Connection implements StreamHost {
  readonly options: Http2Options;
  readonly sender: Sender;
  readonly heap: ClientHeap;
  readonly streams = new PendingMap<number, Http2Stream>();
  /** The highest stream id that the client has opened. */
  #lastStreamId = 0;
  /** True while the connection is draining and rejects new streams. */
  #draining = false;
  readonly #socket: ByteStream;
  readonly #frames = new FrameReader();
  readonly #resetLimiter: TokenBucket;
  readonly #idleFrameLimiter: TokenBucket;
  readonly #now: () => number;
  readonly #flushCallback = () => this.#flush();
  /** Number of response frames for which the client has already earned tokens. */
  #creditedFrames = 0;
  #prefaceBytes = 0;
  #reading = false;
  #paused = false;
  /** Time spent on frames since the connection last let others run. */
  #busyMs = 0;
  readonly #pace: RequestPace;
  #flushScheduled = false;
  #ending = false;
  #destroyed = false;
  #lastReceivedMs: number;
  #pinged = false;
  /** True once the client's first SETTINGS frame has arrived. */
  #hasSettings = false;
  readonly #decoder = new HeaderDecoder({
    maxTableBytes: HEADER_TABLE_BYTES,
    maxListBytes: MAX_HEAD_BYTES,
  });
  #block: PartialHeaderBlock | undefined;
  #window = CONNECTION_WINDOW;
  /**
   * The highest stream id that the server has reset. Frames for closed streams up to this id may have crossed
   * the reset in transit.
   */
  #resetUpTo = 0;

  constructor(socket: ByteStream, options: Http2Options) {
    const { clock } = options.ports;
    this.options = options;
    this.#socket = socket;
    this.heap = options.heap;
    this.sender = new Sender(socket, options.heap);
    this.#now = () => clock.monotonicMs();
    this.#lastReceivedMs = this.#now();
    this.#pace = new RequestPace(options.ports, () => this.#readFrames());
    this.#resetLimiter = new TokenBucket(
      Math.min(MAX_RESET_BURST, RESET_BURST + options.limits.maxStreams),
      RESETS_PER_SECOND,
      1_000,
      this.#lastReceivedMs,
    );
    this.#idleFrameLimiter = new TokenBucket(
      IDLE_FRAME_BURST,
      IDLE_FRAMES_PER_SECOND,
      1_000,
      this.#lastReceivedMs,
    );
    this.#writePreface();
    this.#scheduleFlush();
  }

  get maxQueuedBytes(): number {
    return this.options.limits.maxQueuedBytes;
  }

  get hasSpace(): boolean {
    const { queuedBytes } = this.sender;
    return queuedBytes < this.maxQueuedBytes && this.options.responseBudget.mayAddTo(queuedBytes);
  }

  /** Processes bytes from the socket, starting with the connection preface. */
  receive(chunk: Uint8Array): void {
    if (this.#destroyed || this.#ending) return;
    this.#lastReceivedMs = this.#now();
    this.#pinged = false;
    this.#frames.push(this.#withoutPreface(chunk));
    this.#readFrames();
  }

  /** Handles the socket's `drain` event. */
  drained(): void {
    // A client that reads its responses counts as alive.
    this.#lastReceivedMs = this.#now();
    if (!this.sender.hasWaiting) this.options.responseBudget.recordProgress();
    this.#flush();
  }

  /**
   * Handles a stuck client. Closes the connection if the socket is blocked, and otherwise resets the
   * streams blocked by flow control.
   */
  closeStuck(reason: string): void {
    if (this.sender.socketBytes > 0) {
      this.destroy(reason);
      return;
    }
    for (const stream of [...this.streams.values()]) {
      if (stream.queuedBytes > 0) stream.fail(REASON.ENHANCE_YOUR_CALM);
    }
    this.#flush();
  }

  /**
   * Called periodically to enforce the timeouts. Pings a silent client, and disconnects it if it stays
   * silent.
   */
  checkLiveness(nowMs: number): void {
    const { idleTimeoutMs, handshakeTimeoutMs, requestTimeoutMs } = this.options.limits;
    const silentMs = nowMs - this.#lastReceivedMs;
    // Refresh the backlog, because a TLS socket flushes small writes later without emitting an event.
    this.options.responseBudget.setOutput(this.sender.queuedBytes);
    if (!this.#hasSettings) {
      if (silentMs >= handshakeTimeoutMs) this.destroy('timed out waiting for SETTINGS');
      return;
    }
    for (const stream of [...this.streams.values()]) {
      const limitMs = requestTimeoutMs + stream.waitedMs + earnedMs(stream.receivedBytes);
      if (stream.awaitsRequest && nowMs - stream.openedMs >= limitMs) stream.fail(REASON.CANCEL);
    }
    if (silentMs >= idleTimeoutMs) {
      // While reading is paused, silence does not mean that the client is gone.
      if (!this.#paused) this.destroy('idle timeout: no data from the client');
    } else if (silentMs >= idleTimeoutMs / 2 && !this.#pinged) {
      this.#pinged = true;
      writePing(this.sender.out, 0, PING_BYTES);
      this.#flush();
    }
  }

  get remote(): RemoteEnd {
    return this.#socket;
  }

  /** Like `goAway`, but still accepts streams already in transit, so the client need not retry them. */
  announceGoAway(reason: string): void {
    if (this.#destroyed || this.#draining) return;
    writeGoAway(this.sender.out, MAX_STREAM_ID, REASON.NO_ERROR, reason);
    this.#flush();
    const timer = this.options.ports.timers.after(GOAWAY_GRACE_MS, () => this.goAway(reason));
    this.#socket.on('close', () => timer.cancel());
  }

  /** Rejects new streams and closes the connection once the open ones complete. */
  goAway(reason = CLOSING): void {
    if (this.#destroyed || this.#draining) return;
    this.#draining = true;
    writeGoAway(this.sender.out, this.#lastStreamId, REASON.NO_ERROR, reason);
    for (const stream of [...this.streams.values()]) stream.receiver?.goingAway();
    this.#flush();
  }

  destroy(reason: string): void {
    if (this.#destroyed) return;
    this.#destroyed = true;
    this.#abortStreams();
    this.options.responseBudget.close();
    this.#socket.destroy();
    this.options.closed(this, reason);
  }

  flushSoon(): void {
    if (!this.#flushScheduled && !this.#reading) this.#scheduleFlush();
  }

  finished(stream: Http2Stream, resetLocally: boolean): void {
    if (this.streams.delete(stream.id)) this.heap.endCall(stream.heapBytes);
    if (resetLocally) this.#recordLocalReset(stream.id);
  }

  /**
   * Charges the client for a rapid reset, or for a reset that it provoked.
   * @throws Http2Error ENHANCE_YOUR_CALM
   */
  #chargeReset(): void {
    this.#charge(this.#resetLimiter, 1, 'too many stream resets');
  }

  /**
   * Charges the client for a frame that advances no request.
   * @throws Http2Error ENHANCE_YOUR_CALM
   */
  #chargeIdle(cost: number): void {
    const { responseFrames } = this.sender;
    this.#idleFrameLimiter.add(TOKENS_PER_RESPONSE_FRAME * (responseFrames - this.#creditedFrames));
    this.#creditedFrames = responseFrames;
    this.#charge(this.#idleFrameLimiter, cost, 'too many control or empty frames');
  }

  #charge(bucket: TokenBucket, cost: number, flood: string): void {
    bucket.tokens -= cost;
    // Read the clock only when the tokens run out.
    if (bucket.tokens >= 0 || bucket.waitMs(0, this.#now()) === 0) return;
    this.options.onLimitHit(flood);
    throw new Http2Error(REASON.ENHANCE_YOUR_CALM, flood);
  }

  #withoutPreface(chunk: Uint8Array): Uint8Array {
    let at = 0;
    while (this.#prefaceBytes < PREFACE.length && at < chunk.length) {
      if (chunk[at++] === PREFACE[this.#prefaceBytes]) {
        this.#prefaceBytes++;
        continue;
      }
      this.#fail(new Http2Error(REASON.PROTOCOL_ERROR, 'invalid HTTP/2 connection preface'));
      return new Uint8Array(0);
    }
    return at === 0 ? chunk : chunk.subarray(at);
  }

  get #mustYield(): boolean {
    return this.#busyMs >= MAX_BUSY_MS || this.#pace.isSpent;
  }

  #readFrames(): void {
    if (this.#reading || this.#destroyed || this.#ending || this.#mustYield) return;
    this.#reading = true;
    const sinceMs = this.#now() - this.#busyMs;
    let blocked = false;
    try {
      for (;;) {
        blocked = this.sender.socketBytes >= this.maxQueuedBytes || this.#mustYield;
        blocked ||= !this.#admitsNextFrame();
        if (blocked || this.#destroyed || !this.#frames.next()) break;
        this.#handleFrame();
        this.#busyMs = this.#now() - sinceMs;
        if (this.sender.isFull) this.sender.flush();
      }
      if (!blocked) this.#frames.release();
    } catch (error) {
      this.#fail(error);
    }
    this.#reading = false;
    if (this.#destroyed || this.#ending) return;
    if (this.#busyMs >= MAX_BUSY_MS)
      this.options.ports.timers.afterIo(() => {
        this.#busyMs = 0;
        this.#readFrames();
      });
    if (blocked !== this.#paused) {
      this.#paused = blocked;
      if (blocked) this.#socket.pause();
      else this.#socket.resume();
    }
    this.#flush();
  }

  #admitsNextFrame(): boolean {
    const sizeBytes = this.#frames.nextStreamFrameBytes;
    return sizeBytes === undefined || this.#pace.admits(weightOf(sizeBytes) / FRAMES_PER_CALL);
  }

  #handleFrame(): void {
    try {
      this.#dispatch(this.#frames);
    } catch (error) {
      if (!(error instanceof Http2Error) || error.streamId === 0) throw error;
      this.#chargeReset();
      const stream = this.streams.get(error.streamId);
      if (stream === undefined) {
        writeReset(this.sender.out, error.streamId, error.reason);
        this.#recordLocalReset(error.streamId);
      } else {
        stream.fail(error.reason);
      }
    }
  }

  #scheduleFlush(): void {
    this.#flushScheduled = true;
    this.options.ports.timers.soon(this.#flushCallback);
  }

  #flush(): void {
    this.#flushScheduled = false;
    if (this.#destroyed) return;
    const { responseBudget } = this.options;
    const sentBytes = this.sender.pump();
    if (sentBytes > 0) responseBudget.recordProgress();
    responseBudget.writtenBytes += sentBytes;
    this.sender.flush();
    responseBudget.setOutput(this.sender.queuedBytes);
    // A socket that accepted everything emits no `drain`, so schedule the next send after other I/O.
    if (sentBytes > 0 && this.sender.hasWaiting && this.sender.socketBytes === 0)
      this.options.ports.timers.afterIo(this.#flushCallback);
    if (this.#paused && this.sender.socketBytes < this.maxQueuedBytes) this.#readFrames();
    if (this.sender.hasPausedStreams && this.hasSpace) {
      this.sender.hasPausedStreams = false;
      for (const stream of this.streams.values()) stream.notifyIfDrained();
      this.sender.flush();
      responseBudget.setOutput(this.sender.queuedBytes);
    }
    if (this.#draining && this.streams.size === 0) this.#end(CLOSING, false);
  }

  /** Handles a connection error: sends GOAWAY, aborts all streams and closes. */
  #fail(error: unknown): void {
    if (this.#destroyed) return;
    const { reason, message } =
      error instanceof Http2Error ? error : new Http2Error(REASON.INTERNAL_ERROR, 'internal error');
    writeGoAway(this.sender.out, this.#lastStreamId, reason, message);
    this.sender.flush();
    this.#abortStreams();
    this.#end(message, true);
    if (!(error instanceof Http2Error)) this.options.onError(error);
  }

  /**
   * Closes after flushing the output, or after a timeout if the client does not read it.
   * @param linger keep discarding input briefly, because closing with unread input resets the connection and
   * could lose the GOAWAY
   */
  #end(reason: string, linger: boolean): void {
    if (this.#ending || this.#destroyed) return;
    this.#ending = true;
    this.sender.flush();
    const timer = this.options.ports.timers.after(LINGER_MS, () => this.destroy(reason));
    this.#socket.on('close', () => timer.cancel());
    this.#socket.resume();
    this.#socket.end(() => {
      if (!linger) this.destroy(reason);
    });
  }

  #abortStreams(): void {
    for (const stream of [...this.streams.values()]) stream.abort();
    this.streams.clear();
  }

  /** Writes the server's connection preface. */
  #writePreface(): void {
    const { sender } = this;
    writeSettings(sender.out, [
      [SETTING.MAX_CONCURRENT_STREAMS, this.options.limits.maxStreams],
      [SETTING.INITIAL_WINDOW_SIZE, FIRST_STREAM_WINDOW],
      [SETTING.MAX_HEADER_LIST_SIZE, MAX_HEAD_BYTES],
    ]);
    writeWindowUpdate(sender.out, 0, CONNECTION_WINDOW - DEFAULT_WINDOW);
  }

  #recordLocalReset(streamId: number): void {
    if (streamId > this.#resetUpTo) this.#resetUpTo = streamId;
  }

  /**
   * Handles a frame of the client (RFC 9113, section 6).
   * @throws Http2Error
   */
  #dispatch(frame: FrameReader): void {
    const { type } = frame;
    if (this.#block !== undefined && type !== FRAME.CONTINUATION) {
      throw protocolError('incomplete header block: expected CONTINUATION');
    }
    if (!this.#hasSettings && type !== FRAME.SETTINGS)
      throw protocolError('the first frame must be SETTINGS');
    switch (type) {
      case FRAME.DATA:
        return this.#data(frame);
      case FRAME.HEADERS:
        return this.#headers(frame);
      case FRAME.PRIORITY:
        return this.#priority(frame);
      case FRAME.RST_STREAM:
        return this.#reset(frame);
      case FRAME.SETTINGS:
        return this.#settings(frame);
      case FRAME.PUSH_PROMISE:
        throw protocolError('clients must not send PUSH_PROMISE');
      case FRAME.PING:
        return this.#ping(frame);
      case FRAME.GOAWAY:
        return this.#goAway(frame);
      case FRAME.WINDOW_UPDATE:
        return this.#windowUpdate(frame);
      case FRAME.CONTINUATION:
        return this.#continuation(frame);
      default:
        // Unknown frame types must be ignored (section 5.5).
        this.#chargeIdle(1);
    }
  }

  #data(frame: FrameReader): void {
    const { streamId, flags, payload } = frame;
    if (streamId === 0) throw protocolError('DATA frame on stream 0');
    const length = payload.length;
    this.#window -= length;
    if (this.#window < 0)
      throw new Http2Error(REASON.FLOW_CONTROL_ERROR, 'DATA exceeds the flow-control window');
    const end = (flags & FLAG.END_STREAM) !== 0;
    const data = (flags & FLAG.PADDED) === 0 ? payload : withoutPadding(payload);
    const stream = this.#streamFor(streamId, 'DATA');
    if (this.#window < CONNECTION_WINDOW / 2) {
      writeWindowUpdate(this.sender.out, 0, CONNECTION_WINDOW - this.#window);
      this.#window = CONNECTION_WINDOW;
    }
    if (stream === undefined) return;
    stream.receiveWindow -= length;
    if (stream.receiveWindow < 0) {
      throw new Http2Error(REASON.FLOW_CONTROL_ERROR, 'DATA exceeds the flow-control window', streamId);
    }
    stream.receivedBytes += data.length;
    if (stream.contentLength >= 0 && hasLengthMismatch(stream, end)) {
      throw new Http2Error(REASON.PROTOCOL_ERROR, 'body length does not match content-length', streamId);
    }
    if (end) stream.remoteEnd();
    else if (data.length === 0) this.#chargeIdle(EMPTY_DATA_COST);
    stream.receiver?.data(data, end);
    if (!end) stream.replenishWindow();
  }

  #headers(frame: FrameReader): void {
    const { streamId, flags } = frame;
    if (streamId % 2 === 0) throw protocolError(`HEADERS frame with invalid stream ID ${streamId}`);
    let { payload } = frame;
    if ((flags & FLAG.PADDED) !== 0) payload = withoutPadding(payload);
    if ((flags & FLAG.PRIORITY) !== 0) {
      if (payload.length < 5) throw protocolError('truncated HEADERS frame');
      payload = payload.subarray(5);
    }
    const end = (flags & FLAG.END_STREAM) !== 0;
    if ((flags & FLAG.END_HEADERS) !== 0) this.#onHeaderBlock(streamId, end, payload);
    else this.#block = { streamId, end, parts: [payload], bytes: payload.length };
  }

  #continuation(frame: FrameReader): void {
    const block = this.#block;
    if (block === undefined || frame.streamId !== block.streamId)
      throw protocolError('unexpected CONTINUATION frame');
    block.parts.push(frame.payload);
    block.bytes += frame.payload.length;
    if (block.bytes > MAX_HEAD_BYTES || block.parts.length > MAX_CONTINUATIONS + 1) {
      throw new Http2Error(REASON.ENHANCE_YOUR_CALM, 'header block too large');
    }
    if ((frame.flags & FLAG.END_HEADERS) === 0) return;
    this.#block = undefined;
    this.#onHeaderBlock(block.streamId, block.end, Buffer.concat(block.parts));
  }

  #onHeaderBlock(streamId: number, end: boolean, block: Buffer): void {
    const fields = this.#decoder.decode(block);
    if (streamId <= this.#lastStreamId) {
      this.#trailers(streamId, end, fields);
      return;
    }
    this.#lastStreamId = streamId;
    const { streams } = this;
    const { maxStreams } = this.options.limits;
    if (this.#draining || streams.size >= maxStreams) {
      if (!this.#draining) {
        this.options.onLimitHit(`too many concurrent streams on one connection: the limit is ${maxStreams}`);
        this.#chargeReset();
      }
      writeReset(this.sender.out, streamId, REASON.REFUSED_STREAM);
      this.#recordLocalReset(streamId);
      return;
    }
    if (fields === undefined || exceedsFieldLimit(fields)) {
      throw new Http2Error(REASON.ENHANCE_YOUR_CALM, 'header list too large', streamId);
    }
    const head = parseRequestHead(fields);
    if (head === undefined) throw new Http2Error(REASON.PROTOCOL_ERROR, 'malformed headers', streamId);
    const stream = new Http2Stream(streamId, this, FIRST_STREAM_WINDOW, this.#now());
    stream.contentLength = contentLengthOf(fields, streamId);
    if (end && stream.contentLength > 0) {
      throw new Http2Error(REASON.PROTOCOL_ERROR, 'body length does not match content-length', streamId);
    }
    for (const field of fields) stream.heapBytes += field.length;
    this.heap.beginCall(stream.heapBytes);
    streams.set(streamId, stream);
    if (end) stream.remoteEnd();
    this.#pace.spend();
    stream.receiver = this.options.request(stream, head, end);
  }

  #trailers(streamId: number, end: boolean, fields: HeaderList | undefined): void {
    const stream = this.#streamFor(streamId, 'HEADERS');
    if (stream === undefined) return;
    if (!end || fields === undefined || !areTrailers(fields) || hasLengthMismatch(stream, true)) {
      throw new Http2Error(REASON.PROTOCOL_ERROR, 'malformed trailers', streamId);
    }
    stream.remoteEnd();
    stream.receiver?.data(Buffer.alloc(0), true);
  }

  /**
   * Returns the stream that a frame belongs to, or undefined if the frame must be ignored.
   * @throws Http2Error
   */
  #streamFor(streamId: number, what: string): Http2Stream | undefined {
    const stream = this.streams.get(streamId);
    if (stream === undefined) {
      if (streamId % 2 === 0 || streamId > this.#lastStreamId) {
        throw protocolError(`${what} on idle stream ${streamId}`);
      }
      if (streamId > this.#resetUpTo) {
        throw new Http2Error(REASON.STREAM_CLOSED, `${what} on closed stream ${streamId}`);
      }
      this.#chargeIdle(1);
      return undefined;
    }
    if (stream.remoteEnded) {
      throw new Http2Error(REASON.STREAM_CLOSED, `${what} after the end of the request`, streamId);
    }
    return stream;
  }

  #priority({ streamId, payload }: FrameReader): void {
    if (streamId === 0) throw protocolError('PRIORITY frame on stream 0');
    this.#chargeIdle(1);
    if (payload.length !== 5) throw frameSizeError('PRIORITY', streamId);
  }

  #reset({ streamId, payload }: FrameReader): void {
    if (payload.length !== 4) throw frameSizeError('RST_STREAM');
    if (streamId === 0 || streamId > this.#lastStreamId)
      throw protocolError('RST_STREAM frame on an idle stream');
    const stream = this.streams.get(streamId);
    // Only an immediate cancel counts as a rapid reset. A reset after response data or after a wait is
    // normal.
    const isRapid =
      stream !== undefined && !stream.hasSentData && this.#now() - stream.openedMs < RAPID_RESET_MS;
    if (isRapid) this.#chargeReset();
    else this.#chargeIdle(1);
    stream?.abort();
  }

  #settings({ streamId, flags, payload }: FrameReader): void {
    if (streamId !== 0) throw protocolError('SETTINGS frame with a non-zero stream ID');
    if ((flags & FLAG.ACK) !== 0) {
      if (payload.length !== 0) throw frameSizeError('SETTINGS');
      if (!this.#hasSettings) throw protocolError('the first frame must be SETTINGS');
      this.#chargeIdle(1);
      return;
    }
    if (payload.length % 6 !== 0 || payload.length > 6 * MAX_SETTINGS) throw frameSizeError('SETTINGS');
    if (this.#hasSettings) this.#chargeIdle(SETTINGS_COST);
    this.#hasSettings = true;
    for (let at = 0; at < payload.length; at += 6) {
      this.#setting(payload.readUInt16BE(at), readU32(payload, at + 2));
    }
    writeSettingsAck(this.sender.out);
  }

  #setting(id: number, value: number): void {
    const { sender, streams } = this;
    switch (id) {
      case SETTING.HEADER_TABLE_SIZE:
        sender.encoder.setTableSize(value);
        return;
      case SETTING.ENABLE_PUSH:
        if (value > 1) throw protocolError(`invalid SETTINGS_ENABLE_PUSH value ${value}`);
        return;
      case SETTING.INITIAL_WINDOW_SIZE: {
        if (value > MAX_WINDOW)
          throw new Http2Error(REASON.FLOW_CONTROL_ERROR, 'flow-control window exceeds 2^31 - 1');
        const change = value - sender.initialStreamWindow;
        sender.initialStreamWindow = value;
        for (const stream of streams.values()) {
          stream.sendWindow += change;
          if (stream.sendWindow > MAX_WINDOW) {
            throw new Http2Error(REASON.FLOW_CONTROL_ERROR, 'flow-control window exceeds 2^31 - 1');
          }
        }
        return;
      }
      case SETTING.MAX_FRAME_SIZE:
        if (value < MAX_FRAME_BYTES || value > 2 ** 24 - 1)
          throw protocolError(`invalid SETTINGS_MAX_FRAME_SIZE value ${value}`);
        // Larger frames would only keep other streams waiting.
        sender.maxFrameBytes = Math.min(value, 4 * MAX_FRAME_BYTES);
        return;
      default:
      // Ignore the rest: MAX_CONCURRENT_STREAMS limits only pushed streams, MAX_HEADER_LIST_SIZE is advisory,
      // and unknown settings must be ignored.
    }
  }

  #ping({ streamId, flags, payload }: FrameReader): void {
    if (streamId !== 0) throw protocolError('PING frame with a non-zero stream ID');
    if (payload.length !== 8) throw frameSizeError('PING');
    this.#chargeIdle(1);
    if ((flags & FLAG.ACK) === 0) writePing(this.sender.out, FLAG.ACK, payload);
  }

  #goAway({ streamId, payload }: FrameReader): void {
    if (streamId !== 0) throw protocolError('GOAWAY frame with a non-zero stream ID');
    if (payload.length < 8) throw frameSizeError('GOAWAY');
    // A client's GOAWAY affects only server-initiated streams, and there are none.
    this.#chargeIdle(1);
  }

  #windowUpdate({ streamId, payload }: FrameReader): void {
    if (payload.length !== 4) throw frameSizeError('WINDOW_UPDATE');
    this.#chargeIdle(1);
    const increment = readU32(payload, 0) & MAX_WINDOW;
    const { sender, streams } = this;
    if (streamId === 0) {
      if (increment === 0) throw protocolError('WINDOW_UPDATE with an increment of 0');
      sender.window += increment;
      if (sender.window > MAX_WINDOW) {
        throw new Http2Error(REASON.FLOW_CONTROL_ERROR, 'flow-control window exceeds 2^31 - 1');
      }
      return;
    }
    const stream = streams.get(streamId);
    if (stream === undefined) {
      if (streamId % 2 === 0 || streamId > this.#lastStreamId)
        throw protocolError('WINDOW_UPDATE frame on an idle stream');
      return;
    }
    if (increment === 0)
      throw new Http2Error(REASON.PROTOCOL_ERROR, 'WINDOW_UPDATE with an increment of 0', streamId);
    stream.sendWindow += increment;
    if (stream.sendWindow > MAX_WINDOW) {
      throw new Http2Error(REASON.FLOW_CONTROL_ERROR, 'flow-control window exceeds 2^31 - 1', streamId);
    }
  }
}

function withoutPadding(payload: Buffer): Buffer {
  const padding = payload[0];
  if (padding === undefined || padding >= payload.length)
    throw protocolError('padding exceeds the frame payload');
  return payload.subarray(1, payload.length - padding);
}

function contentLengthOf(fields: HeaderList, streamId: number): number {
  const text = findHeader(fields, 'content-length');
  if (text === undefined) return -1;
  if (!/^\d{1,15}$/.test(text)) throw new Http2Error(REASON.PROTOCOL_ERROR, 'content-length', streamId);
  return Number(text);
}

function hasLengthMismatch(stream: Http2Stream, end: boolean): boolean {
  const { contentLength, receivedBytes } = stream;
  if (contentLength < 0) return false;
  return end ? receivedBytes !== contentLength : receivedBytes > contentLength;
}

function protocolError(what: string): Http2Error {
  return new Http2Error(REASON.PROTOCOL_ERROR, what);
}

function frameSizeError(what: string, streamId = 0): Http2Error {
  return new Http2Error(REASON.FRAME_SIZE_ERROR, `invalid ${what} frame size`, streamId);
}
