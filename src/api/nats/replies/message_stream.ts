/**
 * A streaming NATS response. The client acknowledges each message.
 *
 * Invariants:
 * - Sequence numbers are consecutive, so the client can detect a lost message.
 * - At most `WINDOW_BYTES` plus one message are unacknowledged.
 * - The stream fails if a message stays unacknowledged for `SILENT_MS`.
 * - The last message is marked as the end and needs no acknowledgement.
 */
import { KvError } from '../../../errors.ts';
import { type AnswerForm, BYTES_FORM } from './answer_form.ts';
import type { AnswerOutput } from './answer_output.ts';
import { END, errorHeaders, HEARTBEAT, type Headers, SEQUENCE } from './call_headers.ts';

const WINDOW_BYTES = 1024 * 1024;
export const HEARTBEAT_MS = 5_000;
export const SILENT_MS = 30_000;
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
  readonly output: AnswerOutput;
  /** The client's reply subject. */
  readonly to: string;
  /** Returns the subject on which the client acknowledges a sequence number. */
  readonly acknowledgeAt: (message: number) => string;
  readonly nowMs: () => number;
  /** Called exactly once when the stream ends. */
  readonly over: (error: unknown) => void;
}

export class MessageStream {
  readonly #options: MessageStreamOptions;
  /** Unacknowledged messages by sequence number, oldest first. */
  readonly #sent = new Map<number, { readonly sizeBytes: number; readonly sentMs: number }>();
  #source: MessageSource | undefined;
  #unacknowledgedBytes = 0;
  #lastNumber = 0;
  #lastMs: number;
  #muted = false;
  #over = false;

  constructor(options: MessageStreamOptions) {
    this.#options = options;
    this.#lastMs = options.nowMs();
  }

  get isOver(): boolean {
    return this.#over;
  }

  get isMuted(): boolean {
    return this.#muted;
  }

  get hasRoom(): boolean {
    return (
      !this.#over && !this.#muted && this.#unacknowledgedBytes < WINDOW_BYTES && this.#options.output.hasRoom
    );
  }

  /** Maximum number of bytes to send in one burst. */
  get roomBytes(): number {
    return Math.min(this.#options.output.answers.roomBytes, WINDOW_BYTES);
  }

  get maxPayloadBytes(): number {
    return this.#options.output.maxPayloadBytes;
  }

  /** REQUIRES: called once, before anything is sent. */
  from(source: MessageSource): void {
    this.#source = source;
  }

  /** REQUIRES: `data` is at most `maxPayloadBytes` long and is not modified afterwards. */
  send(data: Uint8Array, headers?: Headers): void {
    if (this.#over || this.#muted) return;
    const number = ++this.#lastNumber;
    const { output, to, acknowledgeAt, nowMs } = this.#options;
    this.#lastMs = nowMs();
    this.#sent.set(number, { sizeBytes: data.length, sentMs: this.#lastMs });
    this.#unacknowledgedBytes += data.length;
    output.publish(to, data, {
      reply: acknowledgeAt(number),
      headers: { [SEQUENCE]: String(number), ...headers },
    });
  }

  /** Sends the end message. `form` determines how an error is encoded. */
  end(error?: unknown, form: AnswerForm = BYTES_FORM): void {
    if (this.#over) return;
    const { output, to } = this.#options;
    const headers = { [SEQUENCE]: String(this.#lastNumber + 1), ...END };
    if (error === undefined) output.publish(to, NO_BYTES, { headers });
    else
      output.publish(to, form.errorBody(error), {
        headers: { ...headers, ...form.headers, ...errorHeaders(error) },
      });
    this.#finish(error);
  }

  /** Sends a single plain response instead of a stream, and finishes. */
  answer(data: Uint8Array): void {
    if (this.#over) return;
    this.#options.output.publish(this.#options.to, data, {});
    this.#finish(undefined);
  }

  /** Suppresses all further messages except the end message. */
  mute(): void {
    this.#muted = true;
  }

  acknowledged(number: number): void {
    const sent = this.#sent.get(number);
    if (sent === undefined || this.#over) return;
    this.#sent.delete(number);
    this.#unacknowledgedBytes -= sent.sizeBytes;
    this.#source?.acknowledged(sent.sizeBytes);
  }

  /** Wakes the producer after the shared output has drained. */
  roomAgain(): void {
    if (!this.#over) this.#source?.acknowledged(0);
  }

  stop(error: KvError): void {
    if (!this.#over) this.#source?.stop(error);
  }

  /** Closes the stream without an end message, because the client is gone. */
  abandon(): void {
    if (this.#over) return;
    this.#finish(undefined);
    this.#source?.abandon();
  }

  /** Called periodically to enforce the acknowledgement timeout and send heartbeats. */
  check(): void {
    const now = this.#options.nowMs();
    const [oldest] = this.#sent.values();
    if (oldest !== undefined && now - oldest.sentMs >= SILENT_MS)
      this.stop(new KvError('TIMEOUT', 'the client did not acknowledge a message in time'));
    else if (now - this.#lastMs >= HEARTBEAT_MS) this.send(NO_BYTES, HEARTBEAT);
  }

  #finish(error: unknown): void {
    this.#over = true;
    this.#sent.clear();
    this.#options.over(error);
  }
}
