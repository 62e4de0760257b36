/**
 * One incoming or outgoing peer connection: framing, keep-alive, timeouts and shutdown.
 *
 * Invariants:
 * - `closed` is called exactly once, and no frame is delivered after it.
 * - Before `establish`, only handshake-sized frames are accepted, and only until the handshake timeout.
 * - After `establish`, a connection that receives nothing for `deadAfterMs` is destroyed.
 *
 * Both sides send pings, so a side that is busy sending a large frame still receives traffic.
 */
import { KvError, messageOf } from '../src/foundation/errors.ts';
import type { Ports, TimerHandle } from '../src/foundation/ports.ts';
import { keptRead, useOwnReads } from '../src/foundation/streams/own_reads.ts';
import { FrameDecoder, FrameWriter } from '../src/wire/bytes/frame.ts';
import type { PeerSocket } from './connector.ts';
import { KIND_DATA, KIND_PING, KIND_PONG, KIND_RENEW, MAX_HANDSHAKE_BYTES } from './peer_handshake.ts';
import { RECEIVE_PROGRESS_MS } from './transport.ts';

/** Close reasons that other modules match to distinguish them from generic failures. */
export const CLOSED_BY_PEER = 'closed by the peer';
export const REPLACED = 'replaced by a newer connection';
/** The renewal timed out. Frames in flight may be lost. */
export const RENEWAL_TIMED_OUT = 'connection renewal timed out';
const TLS_REFUSED = 'the peer uses TLS, but peerTls.mode is off on this node';

export interface PeerConnectionSettings {
  readonly ports: Ports;
  readonly maxFrameBytes: number;
  readonly maxQueuedBytes: number;
  readonly keepAliveMs: number;
  readonly deadAfterMs: number;
  readonly handshakeTimeoutMs: number;
}

interface PeerConnectionEvents {
  /** Receives each frame that arrives before `establish`. Throwing a KvError closes the connection. */
  handshake(payload: Uint8Array): void;
  /** Receives the payload of a data frame. Throwing a KvError closes the connection. */
  data(payload: Uint8Array): void;
  /** Part of a large frame has arrived. */
  receiving?(): void;
  /** The peer requests that this connection be replaced. */
  renew(): void;
  /** Called when a pong arrives. */
  answered?(roundTripMs: number): void;
  closed(reason: string): void;
}

/** Receiving this many bytes of an incomplete frame indicates a large frame or a slow link. */
const LARGE_FRAME_BYTES = 4 * 1024;
const DATA_PREFIX = Uint8Array.of(KIND_DATA);
const PING = Uint8Array.of(KIND_PING);
const PONG = Uint8Array.of(KIND_PONG);
const RENEW = Uint8Array.of(KIND_RENEW);
/** The first bytes of a TLS handshake. */
const TLS_HEAD = [22, 3] as const;

export class PeerConnection {
  readonly #socket: PeerSocket;
  readonly #settings: PeerConnectionSettings;
  readonly #events: PeerConnectionEvents;
  readonly #decoder = new FrameDecoder(MAX_HANDSHAKE_BYTES);
  readonly #writer: FrameWriter;
  #deadline: TimerHandle | undefined;
  #keepAlive: TimerHandle | undefined;
  #established = false;
  #closed = false;
  #lastReceivedMs = 0;
  #checkedMs = 0;
  /** Send time of the oldest unanswered ping, or 0 if there is none. */
  #pingSentMs = 0;
  bytesReceived = 0;
  /** Bytes received since the last complete frame. */
  #partialFrameBytes = 0;
  #progressReportedMs = 0;
  /** Resolves when the socket has fully closed. */
  readonly socketClosed: Promise<void>;
  readonly #onFrame = (payload: Uint8Array) => this.#handleFrame(keptRead(payload));

  constructor(socket: PeerSocket, settings: PeerConnectionSettings, events: PeerConnectionEvents) {
    this.#socket = socket;
    this.#settings = settings;
    this.#events = events;
    this.#writer = new FrameWriter(socket, {
      // Allow one extra byte for the frame kind.
      maxFrameBytes: settings.maxFrameBytes + 1,
      maxQueuedBytes: settings.maxQueuedBytes,
      schedule: (run) => settings.ports.timers.afterIo(run),
    });
    this.socketClosed = new Promise((resolve) => {
      socket.on('close', () => {
        this.close('connection closed');
        this.#deadline?.cancel();
        resolve();
      });
    });
    socket.on('data', (chunk) => this.#receive(chunk));
    socket.on('error', (error) => this.close(messageOf(error)));
    socket.on('end', () => {
      this.close(this.#decoder.atBoundary ? CLOSED_BY_PEER : 'connection closed mid-frame');
    });
    this.#deadline = settings.ports.timers.after(settings.handshakeTimeoutMs, () => {
      this.destroy(`no handshake within ${settings.handshakeTimeoutMs} ms`);
    });
  }

  get established(): boolean {
    return this.#established;
  }

  get encrypted(): boolean {
    return this.#socket.encrypted === true;
  }

  get closed(): boolean {
    return this.#closed;
  }

  get queuedBytes(): number {
    return this.#closed ? 0 : this.#writer.queuedBytes;
  }

  /** Completes the handshake: raises the frame size limit and starts the keep-alive timer. */
  establish(): void {
    const { clock, timers } = this.#settings.ports;
    this.#deadline?.cancel();
    this.#deadline = undefined;
    this.#established = true;
    // The decoder copies a frame that spans several chunks, so a large one is copied once.
    useOwnReads(this.#socket, undefined, true);
    this.#decoder.setMaxFrameBytes(this.#settings.maxFrameBytes + 1);
    this.#lastReceivedMs = clock.monotonicMs();
    this.#checkedMs = this.#lastReceivedMs;
    this.#keepAlive = timers.every(this.#settings.keepAliveMs, () => this.#checkAlive());
  }

  /** Queues a handshake frame and sends it at once. */
  sendHandshake(payload: Uint8Array): void {
    this.#writer.writePayload(payload);
    this.#writer.flush();
  }

  /**
   * Queues a data frame. Returns false if the queue is full or the connection is closed.
   * REQUIRES: the parts total at most `maxFrameBytes`.
   */
  send(parts: readonly Uint8Array[]): boolean {
    if (this.#closed) return false;
    const framed: Uint8Array[] = new Array(parts.length + 1);
    framed[0] = DATA_PREFIX;
    for (let i = 0; i < parts.length; i++) framed[i + 1] = parts[i]!;
    return this.#writer.writeFrame(framed);
  }

  flush(): void {
    if (!this.#closed) this.#writer.flush();
  }

  /**
   * Sends a renew frame after all queued frames, so that the connection gets replaced. Destroys it if it is
   * still open after `limitMs`.
   */
  renew(limitMs: number): void {
    if (this.#closed) return;
    this.#writer.writePayload(RENEW);
    this.#writer.flush();
    this.#deadline?.cancel();
    this.#deadline = this.#settings.ports.timers.after(limitMs, () => this.destroy(RENEWAL_TIMED_OUT));
  }

  /** Buffers all writes until `before` resolves. */
  corkUntil(before: Promise<void>): void {
    this.#socket.cork();
    void before.then(() => this.#socket.uncork());
  }

  /**
   * Sends a refusal and half-closes the connection. The handshake timeout still applies if the peer does not
   * close its side.
   */
  refuse(refusal: Uint8Array, reason: string): void {
    this.sendHandshake(refusal);
    this.#finish(reason);
    this.#socket.end();
  }

  /** Closes the connection immediately, unless it is already closing. */
  close(reason: string): void {
    if (!this.#closed) this.destroy(reason);
  }

  /** Closes the connection immediately, even while a refusal is still being sent. */
  destroy(reason: string): void {
    if (!this.#closed) this.#finish(reason);
    this.#deadline?.cancel();
    this.#socket.destroy();
  }

  #finish(reason: string): void {
    this.#closed = true;
    this.#decoder.stop();
    this.#keepAlive?.cancel();
    this.#events.closed(reason);
  }

  #receive(chunk: Uint8Array): void {
    if (this.#closed) return;
    this.bytesReceived += chunk.length;
    if (this.#established) this.#lastReceivedMs = this.#settings.ports.clock.monotonicMs();
    this.#partialFrameBytes += chunk.length;
    try {
      this.#decoder.push(chunk, this.#onFrame);
      if (this.#partialFrameBytes >= LARGE_FRAME_BYTES && !this.#closed) this.#reportProgress();
    } catch (error) {
      // Other errors are local bugs and must not be reported as the peer's protocol errors.
      if (!(error instanceof KvError)) throw error;
      const isTls = !this.#established && TLS_HEAD.every((byte, at) => chunk[at] === byte);
      this.close(isTls ? TLS_REFUSED : `${error.code}: ${error.message}`);
    }
  }

  #reportProgress(): void {
    if (!this.#established || this.#lastReceivedMs - this.#progressReportedMs < RECEIVE_PROGRESS_MS) return;
    this.#progressReportedMs = this.#lastReceivedMs;
    this.#events.receiving?.();
  }

  #handleFrame(payload: Uint8Array): void {
    this.#partialFrameBytes = 0;
    if (!this.#established) {
      this.#events.handshake(payload);
      return;
    }
    switch (payload[0]) {
      case KIND_DATA:
        this.#events.data(payload.subarray(1));
        return;
      case KIND_PING:
        // A full queue drops the pong. That is harmless, because the queued data also proves liveness.
        this.#writer.writePayload(PONG);
        return;
      case KIND_PONG:
        if (this.#pingSentMs > 0)
          this.#events.answered?.(this.#settings.ports.clock.monotonicMs() - this.#pingSentMs);
        this.#pingSentMs = 0;
        return;
      case KIND_RENEW:
        this.#events.renew();
        return;
      default:
        throw new KvError('PROTOCOL', `unknown frame kind ${payload[0]}`);
    }
  }

  #checkAlive(): void {
    const nowMs = this.#settings.ports.clock.monotonicMs();
    // After a local process pause, the peer's data may still be unread. Allow one more interval.
    const paused = nowMs - this.#checkedMs > 2 * this.#settings.keepAliveMs;
    this.#checkedMs = nowMs;
    const silentMs = nowMs - this.#lastReceivedMs;
    if (silentMs >= this.#settings.deadAfterMs && !paused) {
      this.close(`no data from the peer for ${Math.round(silentMs)} ms`);
      return;
    }
    if (this.#pingSentMs === 0) this.#pingSentMs = nowMs;
    this.#writer.writePayload(PING);
  }
}
