/**
 * Answers on their way to the NATS server.
 *
 * Invariant: what the server has not read yet counts in the budget of all answers. Little of it is not asked about.
 */
import type { Bus, PublishOptions } from '../../../nats/bus.ts';
import type { AnswerBudget, ConnectionAnswers } from '../../answer_budget.ts';

/** Past it the server is asked whether it has read them. */
const LITTLE_BYTES = 64 * 1024;

export interface AnswerOutputOptions {
  readonly bus: Bus;
  readonly budget: AnswerBudget;
  /** Bytes that may wait for the server before streams do. */
  readonly maxBytes: number;
  /** There is room for more. */
  readonly roomAgain: () => void;
  /** The server reads nothing, and others wait for the memory. */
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

  /** REQUIRES: at most maxPayloadBytes, which nobody changes any more. */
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
