/**
 * Publishes responses to the NATS server, with backpressure.
 *
 * Bytes that the server has not yet read are charged to the response budget, once they reach a small
 * threshold.
 */
import type { Bus, PublishOptions } from '../../../nats/bus.ts';
import type { AnswerBudget, ConnectionAnswers } from '../../answer_budget.ts';

/** At this backlog, a flush round trip confirms that the server has read the output. */
const LITTLE_BYTES = 64 * 1024;

export interface AnswerOutputOptions {
  readonly bus: Bus;
  readonly budget: AnswerBudget;
  /** Backlog at which streams pause. */
  readonly maxBytes: number;
  /** Called when the backlog has drained. */
  readonly roomAgain: () => void;
  /** Called when the server has stopped reading while other reads wait for memory. */
  readonly stalled: (reason: string) => void;
}

export class AnswerOutput {
  readonly answers: ConnectionAnswers;
  readonly #options: AnswerOutputOptions;
  #unreadBytes = 0;
  #asking = false;

  constructor(options: AnswerOutputOptions) {
    this.#options = options;
    this.answers = options.budget.connect(undefined, options.stalled);
  }

  get maxPayloadBytes(): number {
    return this.#options.bus.maxPayloadBytes;
  }

  get hasRoom(): boolean {
    return this.#unreadBytes < this.#options.maxBytes && this.answers.mayAddTo(this.#unreadBytes);
  }

  /** REQUIRES: `data` is at most `maxPayloadBytes` long and is not modified afterwards. */
  publish(subject: string, data: Uint8Array, options: PublishOptions): void {
    this.#options.bus.publish(subject, data, options);
    this.#unreadBytes += data.length;
    this.answers.writtenBytes += data.length;
    if (this.#unreadBytes >= LITTLE_BYTES && !this.#asking) void this.#untilRead();
  }

  close(): void {
    this.answers.close();
  }

  async #untilRead(): Promise<void> {
    this.#asking = true;
    while (this.#unreadBytes >= LITTLE_BYTES) {
      const bytes = this.#unreadBytes;
      this.answers.setOutput(bytes);
      await this.#options.bus.flush();
      this.answers.moved();
      this.#unreadBytes -= bytes;
      this.answers.setOutput(this.#unreadBytes);
    }
    this.#asking = false;
    this.#options.roomAgain();
  }
}
