/**
 * The output of one HTTP/1.1 connection. It charges unread bytes to the response budget, and sends large
 * bodies in chunks to detect whether the client is reading.
 *
 * Invariants: chunks are sent in order. Closing the connection immediately releases the unsent remainder.
 */
import type { ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import type { ConnectionBudget, ResponseBudget } from '../response_budget.ts';
import type { ResponseBatcher } from './response_batcher.ts';

const CHUNK_BYTES = 256 * 1024;
const MAX_BATCHED_BYTES = 8 * 1024;

export class Http1Output {
  readonly memory: ConnectionBudget;
  readonly #socket: Socket;
  readonly #batcher: ResponseBatcher;
  /** Body bytes not yet written to the socket. */
  #waitingBytes = 0;

  constructor(socket: Socket, budget: ResponseBudget, batcher: ResponseBatcher) {
    this.#socket = socket;
    this.#batcher = batcher;
    this.memory = budget.connect(socket.remoteAddress, () => socket.destroy());
    socket.on('drain', () => {
      this.memory.recordProgress();
      this.reportBacklog();
    });
    socket.on('close', () => this.memory.close());
  }

  /** False under backpressure: deferrable writes should wait. */
  get hasRoom(): boolean {
    return this.memory.mayAddTo(this.#unreadBytes);
  }

  /** Reports the unread output to the budget. Call it after every write. */
  reportBacklog(): void {
    this.memory.setOutput(this.#unreadBytes);
  }

  get #unreadBytes(): number {
    return this.#waitingBytes + this.#socket.writableLength;
  }

  /** Sends the body and ends a response whose headers are set. */
  sendBody(response: ServerResponse, body: string | Buffer): void {
    this.memory.writtenBytes += body.length;
    if (body.length <= MAX_BATCHED_BYTES) {
      this.#batcher.end(response, body, () => this.reportBacklog());
      return;
    }
    if (typeof body === 'string' || body.length <= CHUNK_BYTES) response.end(body);
    else this.#sendChunks(response, body);
    this.reportBacklog();
  }

  #sendChunks(response: ServerResponse, body: Buffer): void {
    let left = body;
    this.#waitingBytes += left.length;
    const proceed = (): void => {
      while (left.length > 0) {
        const chunk = left.subarray(0, CHUNK_BYTES);
        left = left.subarray(chunk.length);
        this.#waitingBytes -= chunk.length;
        if (left.length === 0) response.end(chunk);
        else if (!response.write(chunk)) break;
      }
      this.reportBacklog();
    };
    response.on('drain', proceed);
    response.on('close', () => {
      this.#waitingBytes -= left.length;
      left = body.subarray(0, 0);
    });
    proceed();
  }
}
