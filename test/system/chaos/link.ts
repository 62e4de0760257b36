/**
 * Forwards one direction of a proxied connection and applies link faults to it.
 *
 * Between namespaces, throttling replaces delays, which need a kernel module that is often missing. With TLS,
 * the proxy identifies the sender by its process, which works only on Linux.
 *
 * Invariants:
 * - Bytes are delivered in order or not at all.
 * - Once bytes are dropped, the connection delivers nothing more, because TCP never delivers a stream with a
 *   gap.
 * - A close is subject to the same fault as data, so a silent link does not propagate it.
 * - The queue is bounded. Above `MAX_QUEUED_BYTES`, the proxy stops reading and TCP backpressure blocks the
 *   sender.
 */
import type { Socket } from 'node:net';

/** A fault on a directed link. A healthy link has none (undefined). */
export type LinkFault =
  /** Resets existing connections, and new ones as soon as they open. */
  | { readonly kind: 'cut' }
  /**
   * Half-open: drops bytes but keeps connections open. Connections that lost data are reset when the fault
   * ends.
   */
  | { readonly kind: 'silent' }
  /** Half-open: buffers bytes and delivers them when the fault ends. */
  | { readonly kind: 'held' }
  | { readonly kind: 'delayed'; readonly delayMs: number; readonly jitterMs: number }
  | { readonly kind: 'throttled'; readonly bytesPerSecond: number };

type QueuedItem = { readonly dueMs: number } & (
  | { readonly what: 'bytes'; readonly bytes: Uint8Array }
  | { readonly what: 'end' | 'reset' }
);

const MAX_QUEUED_BYTES = 1024 * 1024;
const HELD: LinkFault = { kind: 'held' };

export interface LinkCounts {
  bytesPassed: number;
  bytesSwallowed: number;
  resets: number;
}

/**
 * Closes a connection with RST only. On a writable socket, `resetAndDestroy` sends a FIN first, which the
 * peer may mistake for a clean close.
 */
export function abort(socket: Socket): void {
  socket.destroySoon = () => socket.destroy();
  socket.resetAndDestroy();
}

export class LinkPipe {
  readonly #from: Socket;
  readonly #to: Socket;
  readonly #linkFault: () => LinkFault | undefined;
  readonly #random: () => number;
  readonly #counts: LinkCounts;
  #queue: QueuedItem[] = [];
  #queuedBytes = 0;
  #lastDueMs = 0;
  #timer: NodeJS.Timeout | undefined;
  #broken = false;
  #closed = false;
  #holding = false;

  /** Forwards data from `from` to `to`, subject to the current fault. */
  constructor(
    from: Socket,
    to: Socket,
    fault: () => LinkFault | undefined,
    random: () => number,
    counts: LinkCounts,
  ) {
    this.#from = from;
    this.#to = to;
    this.#linkFault = fault;
    this.#random = random;
    this.#counts = counts;
    to.on('drain', () => this.#resumeReading());
    from.on('data', (chunk: Uint8Array) => this.push(chunk));
    from.on('end', () => this.#enqueue({ what: 'end', dueMs: this.#deliveryTimeMs(0) }));
    from.on('close', () => {
      if (!from.readableEnded) this.#enqueue({ what: 'reset', dueMs: this.#deliveryTimeMs(0) });
    });
  }

  /** Queues bytes as if `from` had just sent them. */
  push(bytes: Uint8Array): void {
    this.#enqueue({ what: 'bytes', bytes, dueMs: this.#deliveryTimeMs(bytes.length) });
  }

  /** Applies a changed link fault: resets the connection or reschedules its queued data. */
  faultChanged(): void {
    if (this.#closed) return;
    const fault = this.#fault();
    if (fault?.kind === 'cut' || (this.#broken && fault?.kind !== 'silent')) {
      this.reset();
      return;
    }
    this.#lastDueMs = 0;
    this.#queue = this.#queue.map((parcel) => ({
      ...parcel,
      dueMs: this.#deliveryTimeMs(parcel.what === 'bytes' ? parcel.bytes.length : 0),
    }));
    this.#deliver();
  }

  /**
   * Buffers this connection's data regardless of the link fault. Passing false delivers the buffered data.
   */
  setHolding(keeping: boolean): void {
    this.#holding = keeping;
    if (!keeping) this.#deliver();
  }

  /** Resets both ends. */
  reset(): void {
    if (this.#closed) return;
    this.#counts.resets++;
    this.discard();
    abort(this.#from);
    abort(this.#to);
  }

  /** Discards queued data and stops forwarding. */
  discard(): void {
    this.#closed = true;
    clearTimeout(this.#timer);
    this.#queue = [];
    this.#queuedBytes = 0;
  }

  #fault(): LinkFault | undefined {
    return this.#holding ? HELD : this.#linkFault();
  }

  #deliveryTimeMs(sizeBytes: number): number {
    const fault = this.#fault();
    const nowMs = performance.now();
    let dueMs = nowMs;
    if (fault?.kind === 'delayed') dueMs = nowMs + fault.delayMs + fault.jitterMs * this.#random();
    if (fault?.kind === 'throttled')
      dueMs = Math.max(nowMs, this.#lastDueMs) + (sizeBytes / fault.bytesPerSecond) * 1000;
    this.#lastDueMs = Math.max(this.#lastDueMs, dueMs);
    return this.#lastDueMs;
  }

  #enqueue(parcel: QueuedItem): void {
    if (this.#closed) return;
    const fault = this.#fault();
    if (fault?.kind === 'cut') {
      this.reset();
      return;
    }
    if (fault?.kind === 'silent' || this.#broken) {
      this.#broken = true;
      if (parcel.what === 'bytes') this.#counts.bytesSwallowed += parcel.bytes.length;
      return;
    }
    this.#queue.push(parcel);
    if (parcel.what === 'bytes') this.#queuedBytes += parcel.bytes.length;
    if (this.#queuedBytes > MAX_QUEUED_BYTES) this.#from.pause();
    this.#deliver();
  }

  #deliver(): void {
    clearTimeout(this.#timer);
    this.#timer = undefined;
    const kind = this.#fault()?.kind;
    if (this.#closed || kind === 'held' || kind === 'silent') return;
    const nowMs = performance.now();
    let done = 0;
    for (const parcel of this.#queue) {
      if (parcel.dueMs > nowMs) break;
      done++;
      this.#forward(parcel);
    }
    this.#queue.splice(0, done);
    if (this.#closed) return;
    this.#resumeReading();
    const next = this.#queue[0];
    if (next !== undefined) this.#timer = setTimeout(() => this.#deliver(), Math.max(1, next.dueMs - nowMs));
  }

  #forward(parcel: QueuedItem): void {
    if (this.#to.destroyed) return;
    if (parcel.what === 'bytes') {
      this.#queuedBytes -= parcel.bytes.length;
      this.#counts.bytesPassed += parcel.bytes.length;
      if (!this.#to.writableEnded) this.#to.write(parcel.bytes);
    } else if (parcel.what === 'end') this.#to.end();
    else abort(this.#to);
  }

  #resumeReading(): void {
    if (this.#queuedBytes <= MAX_QUEUED_BYTES && this.#to.writableLength <= MAX_QUEUED_BYTES)
      this.#from.resume();
    else this.#from.pause();
  }
}
