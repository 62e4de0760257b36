/**
 * Batches the small responses of one event loop turn and sends them together at its end.
 *
 * A response sent on its own has to wake the sleeping client, which costs more than the write. Batching
 * doubles a node's request throughput.
 */
import type { ServerResponse } from 'node:http';
import type { Timers } from '../../ports.ts';

interface Waiting {
  readonly response: ServerResponse;
  readonly body: string;
  readonly encoding: 'utf8' | 'latin1';
  readonly sent: () => void;
}

export class AnswerTurn {
  readonly #timers: Timers;
  #waiting: Waiting[] = [];

  constructor(timers: Timers) {
    this.#timers = timers;
  }

  /**
   * Queues the body of a response whose headers are set. It is sent as a string, which Node joins with the
   * headers into one write.
   */
  end(response: ServerResponse, body: string | Buffer, sent: () => void): void {
    if (this.#waiting.length === 0) this.#timers.afterIo(() => this.#send());
    const isText = typeof body === 'string';
    this.#waiting.push({
      response,
      body: isText ? body : body.latin1Slice(),
      encoding: isText ? 'utf8' : 'latin1',
      sent,
    });
  }

  #send(): void {
    const waiting = this.#waiting;
    this.#waiting = [];
    for (const { response, body, encoding, sent } of waiting) {
      response.end(body, encoding);
      sent();
    }
  }
}
