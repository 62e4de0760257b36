/**
 * One end of a byte stream over a message bus: order, losses and flow control are its own business, since the bus promises none of them.
 *
 * Invariants: bytes reach the other end in order and once, or the stream ends: a gap ends it, a repetition is ignored; no more than the other end's window is on its way; nothing is emitted after
 * `close`, which comes once, and never within the call that caused it. Listeners must be added in the turn in which the stream is made.
 */
import { KvError } from '../errors.ts';
import type { Timers } from '../ports.ts';
import { StreamEvents } from '../streams/stream_events.ts';
import {
  beginData,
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

/** Larger packets would hold up other streams of the same connection. */
const MAX_DATA_BYTES = 256 * 1024;

export interface BusStreamOptions {
  readonly id: number;
  /** Who is at the other end, where the bus vouches for that. */
  readonly remoteAddress: string | undefined;
  readonly timers: Timers;
  /** Bytes that may be on their way here. */
  readonly windowBytes: number;
  /** Largest packet. */
  readonly maxPacketBytes: () => number;
  /** Sends a packet to the other end. */
  readonly send: (packet: Uint8Array) => void;
  /** The stream is over: its id is free. */
  readonly over: () => void;
}

export class BusStream extends StreamEvents {
  readonly remoteAddress: string | undefined;
  readonly #options: BusStreamOptions;
  #destroyed = false;
  /** Written and not sent yet. */
  #queue: Uint8Array[] = [];
  #queuedBytes = 0;
  #corked = false;
  #owesDrain = false;
  /** What the other end lets us have on the way; 0 until it has answered. */
  #sendWindowBytes = 0;
  #sentBytes = 0;
  #takenBytes = 0;
  #ending: (() => void) | undefined;
  #ended = false;
  #receivedBytes = 0;
  #usedBytes = 0;
  #toldBytes = 0;
  #paused = false;
  /** Received while paused. */
  #unread: Uint8Array[] = [];
  /** The other end sends nothing more. */
  #remoteEnded = false;
  /** The other end has closed the stream: it takes nothing more, either. */
  #remoteClosed = false;

  constructor(options: BusStreamOptions) {
    super();
    this.#options = options;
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

  get writableLength(): number {
    return this.#queuedBytes;
  }

  /** The other end takes so many bytes at a time: what was written may go. */
  opened(windowBytes: number): void {
    this.#sendWindowBytes = windowBytes;
    this.emit('connect');
    this.#send();
  }

  /** False: some of it waits; `drain` comes when nothing does. */
  write(bytes: Uint8Array): boolean {
    if (this.#destroyed || bytes.length === 0) return !this.#destroyed;
    this.#queue.push(bytes);
    this.#queuedBytes += bytes.length;
    if (!this.#corked) this.#send();
    this.#owesDrain ||= this.#queuedBytes > 0;
    return this.#queuedBytes === 0;
  }

  /** Gathers what is written until `uncork` into as few packets as possible. */
  cork(): void {
    this.#corked = true;
  }

  uncork(): void {
    this.#corked = false;
    this.#send();
  }

  end(passedOn: () => void = () => undefined): void {
    this.#ending ??= passedOn;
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

  /** The stream can't go on: `error`, then `close`. */
  fail(error: Error, tellOtherEnd = true): void {
    if (this.#destroyed) return;
    this.#finish(tellOtherEnd ? error.message : undefined);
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
        if (packet.at > this.#sentBytes) this.fail(new KvError('PROTOCOL', 'more was taken than was sent'));
        else if (packet.at > this.#takenBytes) {
          this.#takenBytes = packet.at;
          this.#send();
        }
        return;
      case END:
        if (packet.at !== this.#receivedBytes) this.fail(lost(packet.at - this.#receivedBytes));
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
        } else this.fail(new KvError('UNAVAILABLE', packet.reason), false);
    }
  }

  #receiveData(at: number, bytes: Uint8Array): void {
    if (at + bytes.length <= this.#receivedBytes) return;
    if (at !== this.#receivedBytes) {
      this.fail(lost(at - this.#receivedBytes));
      return;
    }
    this.#receivedBytes += bytes.length;
    if (this.#receivedBytes - this.#toldBytes > this.#options.windowBytes)
      this.fail(new KvError('PROTOCOL', 'the other end sent more than its window'));
    else if (this.#paused) this.#unread.push(bytes);
    else this.#deliver(bytes);
  }

  #deliver(bytes: Uint8Array): void {
    this.emit('data', bytes);
    this.#usedBytes += bytes.length;
    const { windowBytes, id } = this.#options;
    if (this.#destroyed || this.#usedBytes - this.#toldBytes < windowBytes / 4) return;
    this.#toldBytes = this.#usedBytes;
    this.#tell(encodeOffset(TAKEN, id, this.#usedBytes));
  }

  /** As with sockets, the end of one side is the end of both, once all was read. */
  #endIfRead(): void {
    if (!this.#remoteEnded || this.#unread.length > 0 || this.#destroyed) return;
    this.#finish('');
    this.emit('end');
  }

  #tell(packet: Uint8Array): void {
    if (!this.#remoteClosed) this.#options.send(packet);
  }

  #send(): void {
    const { id, maxPacketBytes } = this.#options;
    while (!this.#corked && !this.#destroyed && this.#queuedBytes > 0) {
      const room = this.#sendWindowBytes - (this.#sentBytes - this.#takenBytes);
      const most = Math.min(maxPacketBytes() - DATA_HEADER_BYTES, MAX_DATA_BYTES);
      const sizeBytes = Math.min(room, most, this.#queuedBytes);
      if (sizeBytes <= 0) return;
      const packet = beginData(id, this.#sentBytes, sizeBytes);
      this.#moveInto(packet);
      this.#sentBytes += sizeBytes;
      this.#tell(packet);
    }
    if (this.#queuedBytes > 0 || this.#destroyed) return;
    if (this.#owesDrain) {
      this.#owesDrain = false;
      this.emit('drain');
    }
    this.#sendEnd();
  }

  #sendEnd(): void {
    if (this.#ending === undefined || this.#ended || this.#destroyed || this.#sendWindowBytes === 0) return;
    this.#ended = true;
    this.#tell(encodeOffset(END, this.#options.id, this.#sentBytes));
    this.#ending();
  }

  /** Fills a packet with the oldest of what waits. */
  #moveInto(packet: Uint8Array): void {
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

  /** `tell`: what the other end hears; undefined: it knows, or can't be told. */
  #finish(tell: string | undefined): void {
    if (this.#destroyed) return;
    this.#destroyed = true;
    this.#queue = [];
    this.#queuedBytes = 0;
    this.#unread = [];
    const { id, over, timers } = this.#options;
    if (tell !== undefined) this.#tell(encodeReset(id, tell));
    over();
    timers.soon(() => this.emit('close'));
  }
}

const lost = (bytes: number): KvError => new KvError('UNAVAILABLE', `${bytes} bytes were lost on the way`);
