/**
 * Reassembles gRPC messages from a byte stream.
 *
 *     message := compressed:u8 length:u32be bytes
 *
 * Invariants:
 * - The size limit applies both before and after decompression.
 * - Memory is allocated as bytes arrive, not from the declared length.
 * - Incomplete messages are charged to a budget that all connections share.
 */

import { gunzipSync } from 'node:zlib';
import { type RequestBudget, Reservation, SMALL_REQUEST_BYTES } from '../request_budget.ts';
import { CODE, GrpcError } from './status.ts';

const PREFIX_BYTES = 5;

/** A message that is large when decompressed, which therefore waits until its sender is admitted. */
interface Compressed {
  readonly length: number;
  /** @throws GrpcError */
  inflate(): Buffer;
}
export type Message = Buffer | Compressed;

export const bytesOf = (message: Message): Buffer => ('inflate' in message ? message.inflate() : message);

export class MessageAssembler {
  readonly #maxBytes: number;
  readonly #buffered: Reservation;
  readonly #gzip: boolean;
  #parts: Buffer[] = [];

  /** @param gzip whether the client declared gzip as the encoding of compressed messages */
  constructor(maxBytes: number, budget: RequestBudget, gzip: boolean) {
    this.#maxBytes = maxBytes;
    this.#buffered = new Reservation(budget);
    this.#gzip = gzip;
  }

  /** The size of the incomplete message so far. */
  get bufferedBytes(): number {
    return this.#buffered.sizeBytes;
  }

  /**
   * Adds bytes and calls `onMessage` for each complete message, which may be a view of `bytes`.
   * @throws GrpcError
   */
  push(bytes: Buffer, onMessage: (message: Message) => void): void {
    if (bytes.length === 0) return;
    if (this.bufferedBytes === 0) {
      const rest = this.#emitComplete(bytes, onMessage);
      if (rest.length > 0) this.#buffer(rest);
      return;
    }
    this.#buffer(bytes);
    if (this.bufferedBytes < PREFIX_BYTES) return;
    const first = this.#parts[0]!;
    if (first.length < PREFIX_BYTES) this.#join();
    if (this.bufferedBytes < PREFIX_BYTES + this.#lengthOf(this.#parts[0]!)) return;
    const all = this.#join();
    this.release();
    const rest = this.#emitComplete(all, onMessage);
    if (rest.length > 0) this.#buffer(rest);
  }

  /** Discards the buffered bytes and returns them to the budget. */
  release(): void {
    this.#buffered.release();
    this.#parts = [];
  }

  /** Emits the complete messages at the start of `bytes` and returns the remainder. */
  #emitComplete(bytes: Buffer, onMessage: (message: Message) => void): Buffer {
    let at = 0;
    while (bytes.length - at >= PREFIX_BYTES) {
      const rest = at === 0 ? bytes : bytes.subarray(at);
      const length = this.#lengthOf(rest);
      if (rest.length < PREFIX_BYTES + length) break;
      at += PREFIX_BYTES + length;
      const message = rest.subarray(PREFIX_BYTES, PREFIX_BYTES + length);
      onMessage(rest[0] === 0 ? message : this.#decompress(message));
    }
    return at === 0 ? bytes : bytes.subarray(at);
  }

  #lengthOf(prefix: Buffer): number {
    if (prefix[0]! > 1) throw new GrpcError(CODE.INTERNAL, 'grpc: malformed message prefix');
    const length = prefix.readUInt32BE(1);
    if (length > this.#maxBytes) {
      throw new GrpcError(
        CODE.RESOURCE_EXHAUSTED,
        `grpc: received message larger than max (${length} vs. ${this.#maxBytes})`,
      );
    }
    return length;
  }

  #buffer(bytes: Buffer): void {
    if (!this.#buffered.resize(this.bufferedBytes + bytes.length)) {
      throw new GrpcError(CODE.RESOURCE_EXHAUSTED, 'grpc: too many requests are being received');
    }
    // Copy, so that a small part does not retain the whole received chunk.
    this.#parts.push(Buffer.from(bytes));
  }

  #join(): Buffer {
    const all = this.#parts.length === 1 ? this.#parts[0]! : Buffer.concat(this.#parts);
    this.#parts = [all];
    return all;
  }

  #decompress(message: Buffer): Message {
    if (!this.#gzip) {
      throw new GrpcError(CODE.INTERNAL, 'grpc: compressed flag set with identity or empty encoding');
    }
    const inflate = (): Buffer => {
      const inflated = gunzip(message, this.#maxBytes);
      if (inflated !== undefined) return inflated;
      const text = `grpc: received message after decompression larger than max (${this.#maxBytes})`;
      throw new GrpcError(CODE.RESOURCE_EXHAUSTED, text);
    };
    if (this.#maxBytes <= SMALL_REQUEST_BYTES) return inflate();
    const { length } = message;
    return (
      (length > SMALL_REQUEST_BYTES ? undefined : gunzip(message, SMALL_REQUEST_BYTES)) ?? { length, inflate }
    );
  }
}

/** Returns undefined if the result would exceed `maxBytes`. */
function gunzip(message: Buffer, maxBytes: number): Buffer | undefined {
  try {
    return gunzipSync(message, { maxOutputLength: Math.max(1, maxBytes) });
  } catch (error) {
    if (error instanceof RangeError) return undefined;
    throw new GrpcError(CODE.INTERNAL, 'grpc: failed to decompress the received message');
  }
}
