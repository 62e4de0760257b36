/**
 * Publishes responses to the NATS server, with backpressure.
 *
 * Bytes that the server has not yet read are charged to the response budget, once they reach a small
 * threshold.
 */
import type { Bus, PublishOptions } from '../../../foundation/nats/bus.ts';
import type { ConnectionBudget, ResponseBudget } from '../../response_budget.ts';
import { errorHeaders, type Headers } from './call_headers.ts';
import type { ResponseFormat } from './response_format.ts';

/** At this backlog, a flush round trip confirms that the server has read the output. */
const FLUSH_THRESHOLD_BYTES = 64 * 1024;

export interface ResponseOutputOptions {
  readonly bus: Bus;
  readonly budget: ResponseBudget;
  /** Backlog at which streams pause. */
  readonly maxBytes: number;
  /** Called when the backlog has drained. */
  readonly onDrain: () => void;
  /** Called when the server has stopped reading while other reads wait for memory. */
  readonly onStalled: (reason: string) => void;
}

export class ResponseOutput {
  readonly memory: ConnectionBudget;
  readonly #options: ResponseOutputOptions;
  #unreadBytes = 0;
  #flushing = false;

  constructor(options: ResponseOutputOptions) {
    this.#options = options;
    this.memory = options.budget.connect(undefined, options.onStalled);
  }

  get maxPayloadBytes(): number {
    return this.#options.bus.maxPayloadBytes;
  }

  get hasRoom(): boolean {
    return this.#unreadBytes < this.#options.maxBytes && this.memory.mayAddTo(this.#unreadBytes);
  }

  /** REQUIRES: `data` is at most `maxPayloadBytes` long and is not modified afterwards. */
  publish(subject: string, data: Uint8Array, options: PublishOptions): void {
    this.#options.bus.publish(subject, data, options);
    this.#unreadBytes += data.length;
    this.memory.writtenBytes += data.length;
    if (this.#unreadBytes >= FLUSH_THRESHOLD_BYTES && !this.#flushing) void this.#flushBacklog();
  }

  /** Sends an error. If its body is longer than the server takes, the headers alone describe it. */
  publishError(subject: string, form: ResponseFormat, error: unknown, headers?: Headers): void {
    const body = form.errorBody(error);
    this.publish(subject, body.length <= this.maxPayloadBytes ? body : new Uint8Array(0), {
      headers: { ...headers, ...form.headers, ...errorHeaders(error) },
    });
  }

  close(): void {
    this.memory.close();
  }

  async #flushBacklog(): Promise<void> {
    this.#flushing = true;
    while (this.#unreadBytes >= FLUSH_THRESHOLD_BYTES) {
      const bytes = this.#unreadBytes;
      this.memory.setOutput(bytes);
      await this.#options.bus.flush();
      this.memory.recordProgress();
      this.#unreadBytes -= bytes;
      this.memory.setOutput(this.#unreadBytes);
    }
    this.#flushing = false;
    this.#options.onDrain();
  }
}
