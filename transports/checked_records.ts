/**
 * The checksummed records in which the peer protocol travels over a program's transport.
 *
 *     stream   := preamble record*
 *     preamble := magic "KVC", version u8, seed u32le
 *     record   := length u16le, ~length u16le, checksum u32le, payload byte[length]
 *
 * A checksum is the CRC-32 of all payloads so far, from the stream's random seed. So it also detects a record
 * that is lost, repeated, out of order, or from another connection.
 *
 * Invariant: both sides copy the bytes, so a transport that changes a buffer cannot reach the node's memory.
 */
import { KvError } from '../src/foundation/errors.ts';
import { crc32 } from '../src/storage/crc32.ts';

const MAGIC_AND_VERSION = 0x0143564b;
/** The preamble has this size too. */
const HEADER_BYTES = 8;
export const MAX_RECORD_BYTES = 64 * 1024;

export class RecordEncoder {
  /** The payload that `next` has not returned yet. */
  queuedBytes = 0;
  #checksum: number;
  #hasBegun = false;
  #queue: Uint8Array[] = [];
  #head = 0;

  constructor(seed: number) {
    this.#checksum = seed;
  }

  /** The caller must not change the bytes afterwards. */
  push(bytes: Uint8Array): void {
    this.#queue.push(bytes);
    this.queuedBytes += bytes.length;
  }

  /** Returns the next record, the first with the preamble. REQUIRES: `queuedBytes` > 0. */
  next(): Buffer {
    const start = this.#hasBegun ? HEADER_BYTES : 2 * HEADER_BYTES;
    const length = Math.min(this.queuedBytes, MAX_RECORD_BYTES - start);
    // Not from Node's pool, which a transport could detach by transferring the buffer to a thread.
    const record = Buffer.allocUnsafeSlow(start + length);
    if (!this.#hasBegun) record.writeUInt32LE(this.#checksum, record.writeUInt32LE(MAGIC_AND_VERSION));
    this.#hasBegun = true;
    const payload = record.subarray(start);
    this.#take(payload);
    this.#checksum = crc32(payload, this.#checksum);
    record.writeUInt16LE(length, start - 8);
    record.writeUInt16LE(length ^ 0xffff, start - 6);
    record.writeUInt32LE(this.#checksum, start - 4);
    return record;
  }

  #take(payload: Uint8Array): void {
    for (let at = 0; at < payload.length;) {
      const first = this.#queue[this.#head]!;
      const length = Math.min(first.length, payload.length - at);
      payload.set(length === first.length ? first : first.subarray(0, length), at);
      at += length;
      if (length === first.length) this.#head++;
      else this.#queue[this.#head] = first.subarray(length);
    }
    this.queuedBytes -= payload.length;
    if (2 * this.#head < this.#queue.length) return;
    this.#queue = this.#queue.slice(this.#head);
    this.#head = 0;
  }
}

export class RecordDecoder {
  readonly #header = Buffer.alloc(HEADER_BYTES);
  /** The header or the payload that is arriving. */
  #target: Buffer = this.#header;
  #filledBytes = 0;
  /** Undefined before the preamble. */
  #checksum: number | undefined;

  /**
   * Passes on the verified payloads that `chunk` completes.
   * @throws KvError PROTOCOL, after which the decoder must not be used
   */
  push(chunk: Uint8Array, onPayload: (payload: Uint8Array) => void): void {
    for (let at = 0; at < chunk.length;) {
      const target = this.#target;
      const piece = chunk.subarray(at, at + target.length - this.#filledBytes);
      target.set(piece, this.#filledBytes);
      at += piece.length;
      this.#filledBytes += piece.length;
      if (this.#filledBytes < target.length) return;
      this.#filledBytes = 0;
      if (this.#checksum === undefined) this.#readPreamble();
      else if (target === this.#header) this.#readHeader();
      else onPayload(this.#verified(target));
    }
  }

  #readPreamble(): void {
    if (this.#header.readUInt32LE(0) !== MAGIC_AND_VERSION)
      throw new KvError('PROTOCOL', 'invalid preamble: not a Kvorum peer, or the transport changed bytes');
    this.#checksum = this.#header.readUInt32LE(4);
  }

  #readHeader(): void {
    const length = this.#header.readUInt16LE(0);
    if (length === 0 || (length ^ 0xffff) !== this.#header.readUInt16LE(2)) throw garbled();
    this.#target = Buffer.allocUnsafe(length);
  }

  #verified(payload: Buffer): Buffer {
    this.#checksum = crc32(payload, this.#checksum);
    if (this.#checksum !== this.#header.readUInt32LE(4)) throw garbled();
    this.#target = this.#header;
    return payload;
  }
}

const garbled = (): KvError =>
  new KvError('PROTOCOL', 'checksum mismatch: the transport changed, lost, repeated or reordered bytes');
