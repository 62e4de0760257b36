/**
 * One end of a byte stream over a message bus. It adds sequencing, loss detection and flow control, which the
 * bus does not guarantee.
 *
 * Invariants:
 * - Bytes arrive in order and exactly once. A gap fails the stream, and duplicates are ignored.
 * - Bytes in flight never exceed the receiver's window.
 * - `close` is emitted once, asynchronously, and is the last event.
 *
 * Add listeners in the event loop turn that creates the stream.
 */
import { KvError } from '../errors.ts';
import type { Timers } from '../ports.ts';
import { StreamEvents } from '../streams/byte_stream.ts';
import type { BusWindow } from './bus_window.ts';
import {
  allocDataPacket,
  DATA,
  DATA_HEADER_BYTES,
  END,
  encodeOffset,
  encodeReset,
  OPENED,
  type Packet,
  RESET,
  TAKEN,
} from './packet.ts';

/** Larger packets would delay other streams on the same connection. */
const MAX_DATA_BYTES = 256 * 1024;
/** While the bus's window is full, a stream may still send this much for each flush, such as a renewal. */
const ASSURED_BYTES = 4 * 1024;

interface BusStreamOptions {
  readonly id: number;
  /** The peer's address, if the bus authenticates it. */
  readonly remoteAddress: string | undefined;
  readonly timers: Timers;
  /** Receive window: the maximum bytes in flight to this end. */
  readonly windowBytes: number;
  /** Shared by all streams of the bus. */
  readonly busWindow: BusWindow;
  /** Returns the maximum packet size. */
  readonly maxPacketBytes: () => number;
  /** Sends a packet to the other end. */
  readonly send: (packet: Uint8Array) => void;
  /** Called when the stream has closed, to release its ID. */
  readonly onClosed: () => void;
}

export class BusStream extends StreamEvents {
  readonly id: number;
  readonly remoteAddress: string | undefined;
  readonly #options: BusStreamOptions;
  #destroyed = false;
  /** Chunks waiting to be sent. */
  #queue: Uint8Array[] = [];
  #queuedBytes = 0;
  #corked = false;
  #needsDrain = false;
  /** The peer's receive window. 0 until the handshake completes. */
  #sendWindowBytes = 0;
  #sentBytes = 0;
  #peerAckedBytes = 0;
  /** What was sent while the bus's window was full, since the flush with this number. */
  #assured = { flushes: 0, bytes: 0 };
  readonly #resumeSending = (): void => this.#send();
  #endCallback: (() => void) | undefined;
  #ended = false;
  #receivedBytes = 0;
  #consumedBytes = 0;
  #ackedBytes = 0;
  #paused = false;
  /** Chunks received while paused. */
  #unread: Uint8Array[] = [];
  /** True once the peer has finished sending. */
  #remoteEnded = false;
  /** True once the peer has closed the stream in both directions. */
  #remoteClosed = false;

  constructor(options: BusStreamOptions) {
    super();
    this.#options = options;
    this.id = options.id;
    this.remoteAddress = options.remoteAddress;
  }

  get bytesRead(): number {
    return this.#receivedBytes;
  }

  get bytesWritten(): number {
    return this.#sentBytes;
  }

  get destroyed(): boolean {
    return this.#destroyed;
  }

  get pausedBytes(): number {
    return this.#options.windowBytes;
  }

  get writableLength(): number {
    return this.#queuedBytes;
  }

  /** Completes the handshake with the peer's receive window and starts sending queued data. */
  opened(windowBytes: number): void {
    this.#sendWindowBytes = windowBytes;
    this.emit('connect');
    this.#send();
  }

  /** Returns false if data remains queued. `drain` is emitted when the queue is empty. */
  write(bytes: Uint8Array): boolean {
    if (this.#destroyed || bytes.length === 0) return !this.#destroyed;
    this.#queue.push(bytes);
    this.#queuedBytes += bytes.length;
    if (!this.#corked) this.#send();
    this.#needsDrain ||= this.#queuedBytes > 0;
    return this.#queuedBytes === 0;
  }

  /** Buffers writes until `uncork`, to send them in as few packets as possible. */
  cork(): void {
    this.#corked = true;
  }

  uncork(): void {
    this.#corked = false;
    this.#send();
  }

  end(onFlushed: () => void = () => undefined): void {
    this.#endCallback ??= onFlushed;
    this.#send();
  }

  destroy(): void {
    this.#finish('');
  }

  pause(): void {
    this.#paused = true;
  }

  resume(): void {
    this.#paused = false;
    while (!this.#paused && !this.#destroyed) {
      const bytes = this.#unread.shift();
      if (bytes === undefined) break;
      this.#deliver(bytes);
    }
    this.#endIfRead();
  }

  /** Aborts the stream. Emits `error`, then `close`. */
  fail(error: Error, notifyPeer = true): void {
    if (this.#destroyed) return;
    this.#finish(notifyPeer ? error.message : undefined);
    this.emit('error', error);
  }

  receive(packet: Packet): void {
    if (this.#destroyed || this.#remoteClosed) return;
    switch (packet.kind) {
      case OPENED:
        if (this.#sendWindowBytes === 0) this.opened(packet.windowBytes);
        return;
      case DATA:
        this.#receiveData(packet.at, packet.bytes);
        return;
      case TAKEN:
        if (packet.at > this.#sentBytes)
          this.fail(new KvError('PROTOCOL', 'the other end acknowledged more bytes than were sent'));
        else if (packet.at > this.#peerAckedBytes) {
          this.#peerAckedBytes = packet.at;
          this.#send();
        }
        return;
      case END:
        if (packet.at !== this.#receivedBytes) this.fail(dataLossError(packet.at - this.#receivedBytes));
        else {
          this.#remoteEnded = true;
          this.#endIfRead();
        }
        return;
      case RESET:
        if (packet.reason === '') {
          this.#remoteClosed = true;
          this.#remoteEnded = true;
          this.#endIfRead();
          // The reader may be paused until the output drains. The peer is gone, so discard the output.
          this.#send();
        } else this.fail(new KvError('UNAVAILABLE', packet.reason), false);
    }
  }

  #receiveData(at: number, bytes: Uint8Array): void {
    if (at + bytes.length <= this.#receivedBytes) return;
    if (at !== this.#receivedBytes) {
      this.fail(dataLossError(at - this.#receivedBytes));
      return;
    }
    this.#receivedBytes += bytes.length;
    if (this.#receivedBytes - this.#ackedBytes > this.#options.windowBytes)
      this.fail(new KvError('PROTOCOL', 'the other end exceeded its flow control window'));
    else if (this.#paused) this.#unread.push(bytes);
    else this.#deliver(bytes);
  }

  #deliver(bytes: Uint8Array): void {
    this.emit('data', bytes);
    this.#consumedBytes += bytes.length;
    const { windowBytes, id } = this.#options;
    if (this.#destroyed || this.#consumedBytes - this.#ackedBytes < windowBytes / 4) return;
    this.#ackedBytes = this.#consumedBytes;
    this.#sendPacket(encodeOffset(TAKEN, id, this.#consumedBytes));
  }

  /** Closes both directions once the peer has ended and all data is read, as a socket does. */
  #endIfRead(): void {
    if (!this.#remoteEnded || this.#unread.length > 0 || this.#destroyed) return;
    this.#finish('');
    this.emit('end');
  }

  #sendPacket(packet: Uint8Array): void {
    if (!this.#remoteClosed) this.#options.send(packet);
  }

  #send(): void {
    const { id, maxPacketBytes, busWindow } = this.#options;
    if (this.#remoteClosed) [this.#queue, this.#queuedBytes] = [[], 0];
    while (!this.#corked && !this.#destroyed && this.#queuedBytes > 0) {
      const creditBytes = this.#sendWindowBytes - (this.#sentBytes - this.#peerAckedBytes);
      const maxDataBytes = Math.min(maxPacketBytes() - DATA_HEADER_BYTES, MAX_DATA_BYTES);
      const sizeBytes = Math.min(creditBytes, maxDataBytes, this.#queuedBytes);
      if (sizeBytes <= 0) return;
      if (busWindow.isFull && !this.#takeAssured(sizeBytes)) return busWindow.wait(this.#resumeSending);
      const packet = allocDataPacket(id, this.#sentBytes, sizeBytes);
      this.#fillPacket(packet);
      this.#sentBytes += sizeBytes;
      this.#sendPacket(packet);
      busWindow.add(sizeBytes);
    }
    if (this.#queuedBytes > 0 || this.#destroyed) return;
    if (this.#needsDrain) {
      this.#needsDrain = false;
      this.emit('drain');
    }
    this.#sendEnd();
  }

  #takeAssured(sizeBytes: number): boolean {
    const { flushes } = this.#options.busWindow;
    const bytes = sizeBytes + (this.#assured.flushes === flushes ? this.#assured.bytes : 0);
    if (bytes > ASSURED_BYTES) return false;
    this.#assured = { flushes, bytes };
    return true;
  }

  #sendEnd(): void {
    if (this.#endCallback === undefined || this.#ended || this.#destroyed) return;
    if (this.#sendWindowBytes === 0 && !this.#remoteClosed) return;
    this.#ended = true;
    this.#sendPacket(encodeOffset(END, this.#options.id, this.#sentBytes));
    this.#endCallback();
  }

  /** Fills a packet's payload from the front of the send queue. */
  #fillPacket(packet: Uint8Array): void {
    let at = DATA_HEADER_BYTES;
    let used = 0;
    while (at < packet.length) {
      const first = this.#queue[used]!;
      const part = first.subarray(0, packet.length - at);
      packet.set(part, at);
      at += part.length;
      if (part.length === first.length) used++;
      else this.#queue[used] = first.subarray(part.length);
    }
    this.#queue.splice(0, used);
    this.#queuedBytes -= packet.length - DATA_HEADER_BYTES;
  }

  /**
   * Destroys the stream and sends a reset with the reason `resetReason`. Pass undefined if the peer already
   * knows or is unreachable.
   */
  #finish(resetReason: string | undefined): void {
    if (this.#destroyed) return;
    this.#destroyed = true;
    this.#queue = [];
    this.#queuedBytes = 0;
    this.#unread = [];
    const { id, onClosed, timers } = this.#options;
    if (resetReason !== undefined) this.#sendPacket(encodeReset(id, resetReason));
    onClosed();
    timers.soon(() => this.emit('close'));
  }
}

const dataLossError = (bytes: number): KvError =>
  new KvError('UNAVAILABLE', `${bytes} bytes were lost in transit`);
