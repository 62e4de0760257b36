/**
 * The output of one TCP door connection. The frames of an event loop turn share one buffer and one write.
 * Large output is written in chunks, to detect whether the client is reading.
 *
 * Invariants:
 * - Bytes are sent in order.
 * - At most two chunks are pending in the socket.
 * - Bytes are charged to the response budget until the OS accepts them or the connection closes.
 */

import type { ByteStream } from '../../streams/byte_stream.ts';
import { SocketWriter } from '../../wire/bytes/socket_writer.ts';
import type { ConnectionAnswers } from '../answer_budget.ts';

/** Larger than any socket's high-water mark, so that a blocked write is followed by `drain`. */
const MIN_PIECE_BYTES = 256 * 1024;
/** Chunks grow up to this size while the client reads each within `FAST_MS`. */
const MAX_PIECE_BYTES = 1024 * 1024;
const FAST_MS = 100;

export class ConnectionOutput {
  /** The frames written in the current event loop turn. */
  readonly frames = new SocketWriter();
  readonly #socket: ByteStream;
  readonly #answers: ConnectionAnswers;
  readonly #maxQueuedBytes: number;
  /** Buffers not yet written to the socket, oldest first. */
  #waiting: Uint8Array[] = [];
  #waitingBytes = 0;
  #pieceBytes = MIN_PIECE_BYTES;

  constructor(socket: ByteStream, answers: ConnectionAnswers, maxQueuedBytes: number) {
    this.#socket = socket;
    this.#maxQueuedBytes = maxQueuedBytes;
    this.#answers = answers;
    socket.on('close', () => this.close());
  }

  /** Bytes that the operating system has not yet accepted. */
  get queuedBytes(): number {
    return this.frames.sizeBytes + this.#waitingBytes + this.#socket.writableLength;
  }

  /**
   * Flushes if the output is over its limit. Returns false if it still is; deferrable writes must then wait
   * for `drain`.
   */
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

  /**
   * Reports the backlog to the budget. Call it periodically too, because a TLS socket flushes small writes
   * later without emitting an event.
   */
  report(): void {
    this.#answers.setOutput(this.#waitingBytes + this.#socket.writableLength);
  }

  /** Handles the socket's `drain` event: adapts the chunk size and writes more. */
  drained(): void {
    const isFast = this.#answers.moved() < FAST_MS;
    this.#pieceBytes = isFast ? Math.min(2 * this.#pieceBytes, MAX_PIECE_BYTES) : MIN_PIECE_BYTES;
    this.#handOn();
    this.report();
  }

  /** Writes all queued output and ends the connection. Calls `passedOn` once everything is flushed. */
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
