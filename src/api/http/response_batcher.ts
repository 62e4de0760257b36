/**
 * Batches the small responses of one event loop turn and sends them together at its end.
 *
 * A response sent on its own has to wake the sleeping client, which costs more than the write. Batching
 * doubles a node's request throughput.
 */
import type { ServerResponse } from 'node:http';
import type { Timers } from '../../foundation/ports.ts';

interface QueuedResponse {
  readonly response: ServerResponse;
  readonly body: string;
  readonly encoding: 'utf8' | 'latin1';
  readonly onSent: () => void;
}

export class ResponseBatcher {
  readonly #timers: Timers;
  #queue: QueuedResponse[] = [];

  constructor(timers: Timers) {
    this.#timers = timers;
  }

  /**
   * Queues the body of a response whose headers are set. It is sent as a string, which Node joins with the
   * headers into one write.
   */
  end(response: ServerResponse, body: string | Buffer, onSent: () => void): void {
    if (this.#queue.length === 0) this.#timers.afterIo(() => this.#flush());
    const isText = typeof body === 'string';
    this.#queue.push({
      response,
      body: isText ? body : body.latin1Slice(),
      encoding: isText ? 'utf8' : 'latin1',
      onSent,
    });
  }

  #flush(): void {
    const waiting = this.#queue;
    this.#queue = [];
    for (const { response, body, encoding, onSent } of waiting) {
      response.end(body, encoding);
      onSent();
    }
  }
}
