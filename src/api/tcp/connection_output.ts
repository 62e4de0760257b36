/**
 * The output of one connection of the TCP door: frames of a turn of the event loop in one buffer, handed to the socket in one write; large ones in pieces, which show whether the client takes them.
 *
 * Invariants: bytes leave in the order written; at most two pieces wait in the socket; what the operating system has not taken counts in the budget of all answers until it has, or the connection is
 * closed.
 */

import type { ByteStream } from '../../streams/byte_stream.ts';
import { SocketWriter } from '../../wire/bytes/socket_writer.ts';
import type { ConnectionAnswers } from '../answer_budget.ts';

/** More than any socket takes without saying when it has room again. */
const MIN_PIECE_BYTES = 256 * 1024;
/** For clients that take each piece in less than FAST_MS. */
const MAX_PIECE_BYTES = 1024 * 1024;
const FAST_MS = 100;

export class ConnectionOutput {
  /** Frames of this turn. */
  readonly frames = new SocketWriter();
  readonly #socket: ByteStream;
  readonly #answers: ConnectionAnswers;
  readonly #maxQueuedBytes: number;
  /** Not handed to the socket yet, oldest first. */
  #waiting: Uint8Array[] = [];
  #waitingBytes = 0;
  #pieceBytes = MIN_PIECE_BYTES;

  constructor(socket: ByteStream, answers: ConnectionAnswers, maxQueuedBytes: number) {
    this.#socket = socket;
    this.#maxQueuedBytes = maxQueuedBytes;
    this.#answers = answers;
    socket.on('close', () => this.close());
  }

  /** Bytes that the operating system has not taken yet. */
  get queuedBytes(): number {
    return this.frames.sizeBytes + this.#waitingBytes + this.#socket.writableLength;
  }

  /** Hands on what there is if it is much. False: the client has to read some of it before anything is added that can wait; the socket says when it has. */
  makeRoom(): boolean {
    if (this.#hasRoom) return true;
    this.flush();
    return this.#hasRoom;
  }

  get #hasRoom(): boolean {
    const { queuedBytes } = this;
    return queuedBytes < this.#maxQueuedBytes && this.#answers.mayAddTo(queuedBytes);
  }

  flush(): void {
    const { frames } = this;
    const sizeBytes = frames.sizeBytes;
    if (sizeBytes === 0 || this.#socket.destroyed) return;
    if (sizeBytes <= this.#pieceBytes && this.#waitingBytes === 0) frames.sendTo(this.#socket);
    else {
      this.#waiting.push(frames.view());
      frames.replaceBuffer();
      this.#waitingBytes += sizeBytes;
      this.#handOn();
    }
    this.#answers.writtenBytes += sizeBytes;
    this.report();
  }

  /** To be called now and then: over TLS a little output is passed on later, and the socket does not say when. */
  report(): void {
    this.#answers.setOutput(this.#waitingBytes + this.#socket.writableLength);
  }

  /** The socket has passed on all that it was given. */
  drained(): void {
    const isFast = this.#answers.moved() < FAST_MS;
    this.#pieceBytes = isFast ? Math.min(2 * this.#pieceBytes, MAX_PIECE_BYTES) : MIN_PIECE_BYTES;
    this.#handOn();
    this.report();
  }

  /** Ends the connection behind what was written; `passedOn` hears when all of it has left. */
  end(passedOn?: () => void): void {
    this.flush();
    for (const bytes of this.#waiting) this.#socket.write(bytes);
    this.#forget();
    this.#socket.end(passedOn);
  }

  close(): void {
    this.#forget();
    this.#answers.close();
  }

  #handOn(): void {
    while (this.#socket.writableLength < MIN_PIECE_BYTES) {
      const first = this.#waiting[0];
      if (first === undefined) return;
      const piece = first.subarray(0, this.#pieceBytes);
      if (piece.length === first.length) this.#waiting.shift();
      else this.#waiting[0] = first.subarray(piece.length);
      this.#waitingBytes -= piece.length;
      this.#socket.write(piece);
    }
  }

  #forget(): void {
    this.#waiting = [];
    this.#waitingBytes = 0;
  }
}
