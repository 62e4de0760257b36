/**
 * A streaming NATS response. The client acknowledges each message.
 *
 * Invariants:
 * - Sequence numbers are consecutive, so the client can detect a lost message.
 * - At most `WINDOW_BYTES` plus one message are unacknowledged.
 * - The stream fails if a message stays unacknowledged for `ACK_TIMEOUT_MS`.
 * - The last message is marked as the end and needs no acknowledgement.
 */
import { KvError } from '../../../foundation/errors.ts';
import { END, HEARTBEAT, type Headers, SEQUENCE } from './call_headers.ts';
import { BINARY_FORMAT, type ResponseFormat } from './response_format.ts';
import type { ResponseOutput } from './response_output.ts';

const WINDOW_BYTES = 1024 * 1024;
export const HEARTBEAT_MS = 5_000;
export const ACK_TIMEOUT_MS = 30_000;
const NO_BYTES = new Uint8Array(0);

/** The producer of a stream's messages. */
export interface MessageSource {
  /** Called when the client has acknowledged `bytes`, which may allow more to be sent. */
  acknowledged(bytes: number): void;
  /** Asks the producer to stop. It must then call the stream's `end`, with or without an error. */
  stop(error: KvError): void;
  /** Called when the client is no longer subscribed. */
  abandon(): void;
}

export interface MessageStreamOptions {
  readonly output: ResponseOutput;
  /** The client's reply subject. */
  readonly to: string;
  /** Returns the subject on which the client acknowledges a sequence number. */
  readonly ackSubject: (message: number) => string;
  readonly nowMs: () => number;
  /** Called exactly once when the stream ends. */
  readonly onClose: (error: unknown) => void;
}

export class MessageStream {
  readonly #options: MessageStreamOptions;
  /** Unacknowledged messages by sequence number, oldest first. */
  readonly #unacknowledged = new Map<number, { readonly sizeBytes: number; readonly sentMs: number }>();
  #source: MessageSource | undefined;
  #unacknowledgedBytes = 0;
  #lastNumber = 0;
  #lastSentMs: number;
  #muted = false;
  #closed = false;

  constructor(options: MessageStreamOptions) {
    this.#options = options;
    this.#lastSentMs = options.nowMs();
  }

  get isClosed(): boolean {
    return this.#closed;
  }

  get isMuted(): boolean {
    return this.#muted;
  }

  get hasRoom(): boolean {
    return (
      !this.#closed &&
      !this.#muted &&
      this.#unacknowledgedBytes < WINDOW_BYTES &&
      this.#options.output.hasRoom
    );
  }

  /** Maximum number of bytes to send in one burst. */
  get availableBytes(): number {
    return Math.min(this.#options.output.memory.availableBytes, WINDOW_BYTES);
  }

  get maxPayloadBytes(): number {
    return this.#options.output.maxPayloadBytes;
  }

  /** REQUIRES: called once, before anything is sent. */
  setSource(source: MessageSource): void {
    this.#source = source;
  }

  /** REQUIRES: `data` is at most `maxPayloadBytes` long and is not modified afterwards. */
  send(data: Uint8Array, headers?: Headers): void {
    if (this.#closed || this.#muted) return;
    const number = ++this.#lastNumber;
    const { output, to, ackSubject, nowMs } = this.#options;
    this.#lastSentMs = nowMs();
    this.#unacknowledged.set(number, { sizeBytes: data.length, sentMs: this.#lastSentMs });
    this.#unacknowledgedBytes += data.length;
    output.publish(to, data, {
      reply: ackSubject(number),
      headers: { [SEQUENCE]: String(number), ...headers },
    });
  }

  /** Sends the end message. `form` determines how an error is encoded. */
  end(error?: unknown, form: ResponseFormat = BINARY_FORMAT): void {
    if (this.#closed) return;
    const { output, to } = this.#options;
    const headers = { [SEQUENCE]: String(this.#lastNumber + 1), ...END };
    if (error === undefined) output.publish(to, NO_BYTES, { headers });
    else output.publishError(to, form, error, headers);
    this.#finish(error);
  }

  /** Sends a single plain response instead of a stream, and finishes. */
  respondOnce(data: Uint8Array): void {
    if (this.#closed) return;
    this.#options.output.publish(this.#options.to, data, {});
    this.#finish(undefined);
  }

  /** Suppresses all further messages except the end message. */
  mute(): void {
    this.#muted = true;
  }

  acknowledged(number: number): void {
    const sent = this.#unacknowledged.get(number);
    if (sent === undefined || this.#closed) return;
    this.#unacknowledged.delete(number);
    this.#unacknowledgedBytes -= sent.sizeBytes;
    this.#source?.acknowledged(sent.sizeBytes);
  }

  /** Wakes the producer after the shared output has drained. */
  onDrain(): void {
    if (!this.#closed) this.#source?.acknowledged(0);
  }

  stop(error: KvError): void {
    if (!this.#closed) this.#source?.stop(error);
  }

  /** Closes the stream without an end message, because the client is gone. */
  abandon(): void {
    if (this.#closed) return;
    this.#finish(undefined);
    this.#source?.abandon();
  }

  /** Called periodically to enforce the acknowledgement timeout and send heartbeats. */
  check(): void {
    const now = this.#options.nowMs();
    const [oldest] = this.#unacknowledged.values();
    if (oldest !== undefined && now - oldest.sentMs >= ACK_TIMEOUT_MS)
      this.stop(new KvError('TIMEOUT', 'the client did not acknowledge a message in time'));
    else if (now - this.#lastSentMs >= HEARTBEAT_MS) this.send(NO_BYTES, HEARTBEAT);
  }

  #finish(error: unknown): void {
    this.#closed = true;
    this.#unacknowledged.clear();
    this.#options.onClose(error);
  }
}
