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
 */

import { PendingMap } from '../../foundation/pending_map.ts';
import type { Ports } from '../../foundation/ports.ts';
import type { ByteStream } from '../../foundation/streams/byte_stream.ts';
import { TokenBucket } from '../../foundation/token_bucket.ts';
import type { RemoteEnd } from '../../service/caller.ts';
import { CLOSING } from '../reconnect_queue.ts';
import type { ConnectionBudget } from '../response_budget.ts';
import { FrameReader, PREFACE, writeGoAway, writePing, writeReset } from './frames.ts';
import { Http2Error, REASON } from './http2_error.ts';
import { type FrameHost, IncomingFrames } from './incoming_frames.ts';
import type { RequestHead } from './request_head.ts';
import { Sender } from './sender.ts';
import type { Http2Stream, StreamReceiver } from './stream.ts';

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
const LINGER_MS = 1_000;
/** Time allowed after the first GOAWAY for requests already in transit to arrive. */
const GOAWAY_GRACE_MS = 1_000;
const MAX_STREAM_ID = 2 ** 31 - 1;
const PING_BYTES = Buffer.from('kvorum?!', 'latin1');

export class Http2Connection implements FrameHost {
  readonly options: Http2Options;
  readonly sender: Sender;
  readonly streams = new PendingMap<number, Http2Stream>();
  /** The highest stream id that the client has opened. */
  lastStreamId = 0;
  /** True while the connection is draining and rejects new streams. */
  draining = false;
  readonly #socket: ByteStream;
  readonly #frames = new FrameReader();
  readonly #incoming: IncomingFrames;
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
  #flushScheduled = false;
  #ending = false;
  #destroyed = false;
  #lastReceivedMs: number;
  #pinged = false;

  constructor(socket: ByteStream, options: Http2Options) {
    const { clock } = options.ports;
    this.options = options;
    this.#socket = socket;
    this.sender = new Sender(socket);
    this.#now = () => clock.monotonicMs();
    this.#lastReceivedMs = this.#now();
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
    this.#incoming = new IncomingFrames(this);
    this.#incoming.begin();
    this.#scheduleFlush();
  }

  get maxQueuedBytes(): number {
    return this.options.limits.maxQueuedBytes;
  }

  get hasRoom(): boolean {
    const { queuedBytes } = this.sender;
    return queuedBytes < this.maxQueuedBytes && this.options.responseBudget.mayAddTo(queuedBytes);
  }

  get maxStreams(): number {
    return this.options.limits.maxStreams;
  }

  request(stream: Http2Stream, head: RequestHead, end: boolean): StreamReceiver | undefined {
    return this.options.request(stream, head, end);
  }

  nowMs(): number {
    return this.#now();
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
   * Handles a stalled client. Closes the connection if the socket is blocked, and otherwise resets the
   * streams blocked by flow control.
   */
  closeStalled(reason: string): void {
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
    if (!this.#incoming.hasSettings) {
      if (silentMs >= handshakeTimeoutMs) this.destroy('no settings in time');
      return;
    }
    for (const stream of [...this.streams.values()]) {
      if (stream.awaitsRequest && nowMs - stream.openedMs >= requestTimeoutMs) stream.fail(REASON.CANCEL);
    }
    if (silentMs >= idleTimeoutMs) {
      // While reading is paused, silence does not mean that the client is gone.
      if (!this.#paused) this.destroy('nothing was heard from the client');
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
    if (this.#destroyed || this.draining) return;
    writeGoAway(this.sender.out, MAX_STREAM_ID, REASON.NO_ERROR, reason);
    this.#flush();
    const timer = this.options.ports.timers.after(GOAWAY_GRACE_MS, () => this.goAway(reason));
    this.#socket.on('close', () => timer.cancel());
  }

  /** Rejects new streams and closes the connection once the open ones complete. */
  goAway(reason = CLOSING): void {
    if (this.#destroyed || this.draining) return;
    this.draining = true;
    writeGoAway(this.sender.out, this.lastStreamId, REASON.NO_ERROR, reason);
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
    this.streams.delete(stream.id);
    if (resetLocally) this.#incoming.recordLocalReset(stream.id);
  }

  onLimitHit(message: string): void {
    this.options.onLimitHit(message);
  }

  /**
   * Charges the client for a rapid reset, or for a reset that it provoked.
   * @throws Http2Error ENHANCE_YOUR_CALM
   */
  chargeReset(): void {
    this.#charge(this.#resetLimiter, 1, 'too many streams were reset');
  }

  /**
   * Charges the client for a frame that advances no request.
   * @throws Http2Error ENHANCE_YOUR_CALM
   */
  chargeIdle(cost: number): void {
    const { responseFrames } = this.sender;
    this.#idleFrameLimiter.add(TOKENS_PER_RESPONSE_FRAME * (responseFrames - this.#creditedFrames));
    this.#creditedFrames = responseFrames;
    this.#charge(this.#idleFrameLimiter, cost, 'too many frames that ask for nothing');
  }

  #charge(bucket: TokenBucket, cost: number, flood: string): void {
    bucket.tokens -= cost;
    // Read the clock only when the tokens run out.
    if (bucket.tokens >= 0 || bucket.waitMs(0, this.#now()) === 0) return;
    this.onLimitHit(flood);
    throw new Http2Error(REASON.ENHANCE_YOUR_CALM, flood);
  }

  #withoutPreface(chunk: Uint8Array): Uint8Array {
    let at = 0;
    while (this.#prefaceBytes < PREFACE.length && at < chunk.length) {
      if (chunk[at++] === PREFACE[this.#prefaceBytes]) {
        this.#prefaceBytes++;
        continue;
      }
      this.#fail(new Http2Error(REASON.PROTOCOL_ERROR, 'this is no HTTP/2'));
      return new Uint8Array(0);
    }
    return at === 0 ? chunk : chunk.subarray(at);
  }

  #readFrames(): void {
    if (this.#reading || this.#destroyed || this.#ending || this.#busyMs >= MAX_BUSY_MS) return;
    this.#reading = true;
    const sinceMs = this.#now() - this.#busyMs;
    let blocked = false;
    try {
      for (;;) {
        blocked = this.sender.socketBytes >= this.maxQueuedBytes || this.#busyMs >= MAX_BUSY_MS;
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

  #handleFrame(): void {
    try {
      this.#incoming.handle(this.#frames);
    } catch (error) {
      if (!(error instanceof Http2Error) || error.streamId === 0) throw error;
      this.chargeReset();
      const stream = this.streams.get(error.streamId);
      if (stream === undefined) {
        writeReset(this.sender.out, error.streamId, error.reason);
        this.#incoming.recordLocalReset(error.streamId);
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
    if (this.sender.hasPausedStreams && this.hasRoom) {
      this.sender.hasPausedStreams = false;
      for (const stream of this.streams.values()) stream.notifyIfDrained();
      this.sender.flush();
      responseBudget.setOutput(this.sender.queuedBytes);
    }
    if (this.draining && this.streams.size === 0) this.#end(CLOSING, false);
  }

  /** Handles a connection error: sends GOAWAY, aborts all streams and closes. */
  #fail(error: unknown): void {
    if (this.#destroyed) return;
    const { reason, message } =
      error instanceof Http2Error ? error : new Http2Error(REASON.INTERNAL_ERROR, 'internal error');
    writeGoAway(this.sender.out, this.lastStreamId, reason, message);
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
}
