/**
 * An answer of many messages, each of which the client acknowledges.
 *
 * Invariants: messages are numbered without a gap, so that a client sees a loss; no more than WINDOW_BYTES and one message are unacknowledged; a client that owes an acknowledgement for SILENT_MS is
 * given up; the last message says that it is the last, and needs no acknowledgement.
 */
import { KvError } from '../../../errors.ts';
import { type AnswerForm, BYTES_FORM } from './answer_form.ts';
import type { AnswerOutput } from './answer_output.ts';
import { END, errorHeaders, HEARTBEAT, type Headers, SEQUENCE } from './call_headers.ts';

const WINDOW_BYTES = 1024 * 1024;
export const HEARTBEAT_MS = 5_000;
export const SILENT_MS = 30_000;
const NO_BYTES = new Uint8Array(0);

/** What produces the messages. */
export interface MessageSource {
  /** The client has acknowledged so many bytes: there may be room for more. */
  acknowledged(bytes: number): void;
  /** Ends the stream in good order, or with an error, by `end` of the stream. */
  stop(error: KvError): void;
  /** Nobody listens any more. */
  abandon(): void;
}

export interface MessageStreamOptions {
  readonly output: AnswerOutput;
  /** Where the client listens. */
  readonly to: string;
  /** Where it acknowledges a message. */
  readonly acknowledgeAt: (message: number) => string;
  readonly nowMs: () => number;
  /** Called once. */
  readonly over: (error: unknown) => void;
}

export class MessageStream {
  readonly #options: MessageStreamOptions;
  /** Not acknowledged yet, oldest first. */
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

  /** How much may be sent at once. */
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

  /** REQUIRES: at most maxPayloadBytes, which nobody changes any more. */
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

  /** @param form of an error */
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

  /** The only message is a plain answer. */
  answer(data: Uint8Array): void {
    if (this.#over) return;
    this.#options.output.publish(this.#options.to, data, {});
    this.#finish(undefined);
  }

  /** Sends nothing any more but its end. */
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

  /** There is room in the output again. */
  roomAgain(): void {
    if (!this.#over) this.#source?.acknowledged(0);
  }

  stop(error: KvError): void {
    if (!this.#over) this.#source?.stop(error);
  }

  /** Nobody listens at the other end. */
  abandon(): void {
    if (this.#over) return;
    this.#finish(undefined);
    this.#source?.abandon();
  }

  /** Called now and then. */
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
