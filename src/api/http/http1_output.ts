/**
 * The output of one HTTP/1.1 connection. It charges unread bytes to the response budget, and sends large
 * bodies in chunks to detect whether the client is reading.
 *
 * Invariants: chunks are sent in order. Closing the connection immediately releases the unsent remainder.
 */
import type { ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import type { AnswerBudget, ConnectionAnswers } from '../answer_budget.ts';
import type { AnswerTurn } from './answer_turn.ts';

const PIECE_BYTES = 256 * 1024;
const SMALL_BYTES = 8 * 1024;

export class Http1Output {
  readonly answers: ConnectionAnswers;
  readonly #socket: Socket;
  readonly #turn: AnswerTurn;
  /** Body bytes not yet written to the socket. */
  #waitingBytes = 0;

  constructor(socket: Socket, budget: AnswerBudget, turn: AnswerTurn) {
    this.#socket = socket;
    this.#turn = turn;
    this.answers = budget.connect(socket.remoteAddress, () => socket.destroy());
    socket.on('drain', () => {
      this.answers.moved();
      this.report();
    });
    socket.on('close', () => this.answers.close());
  }

  /** False under backpressure: deferrable writes should wait. */
  get hasRoom(): boolean {
    return this.answers.mayAddTo(this.#unreadBytes);
  }

  /** Reports the unread output to the budget. Call it after every write. */
  report(): void {
    this.answers.setOutput(this.#unreadBytes);
  }

  get #unreadBytes(): number {
    return this.#waitingBytes + this.#socket.writableLength;
  }

  /** Sends the body and ends a response whose headers are set. */
  sendBody(response: ServerResponse, body: string | Buffer): void {
    this.answers.writtenBytes += body.length;
    if (body.length <= SMALL_BYTES) {
      this.#turn.end(response, body, () => this.report());
      return;
    }
    if (typeof body === 'string' || body.length <= PIECE_BYTES) response.end(body);
    else this.#sendPieces(response, body);
    this.report();
  }

  #sendPieces(response: ServerResponse, body: Buffer): void {
    let left = body;
    this.#waitingBytes += left.length;
    const proceed = (): void => {
      while (left.length > 0) {
        const piece = left.subarray(0, PIECE_BYTES);
        left = left.subarray(piece.length);
        this.#waitingBytes -= piece.length;
        if (left.length === 0) response.end(piece);
        else if (!response.write(piece)) break;
      }
      this.report();
    };
    response.on('drain', proceed);
    response.on('close', () => {
      this.#waitingBytes -= left.length;
      left = body.subarray(0, 0);
    });
    proceed();
  }
}
