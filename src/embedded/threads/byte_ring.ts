/**
 * A non-blocking single-producer, single-consumer ring of frames in shared memory.
 *
 *     frame   payloadBytes:u32 kind:u32 id:u32 0:u32 payload, padded to eight bytes
 *     head    total bytes produced
 *     tail    total bytes consumed
 *
 * `payloadBytes` 0xffffffff means "skip to the end of the ring". `head` and `tail` are wrapping 32-bit
 * counters on separate cache lines.
 *
 * Invariants:
 * - Only the producer updates `head`, after it has written the frame.
 * - Only the consumer updates `tail`, after it has finished with the frame.
 * - A frame never wraps around the end of the ring.
 * - The consumer bounds-checks lengths, even though the producer is in the same process.
 */
import { KvError } from '../../foundation/errors.ts';

/** Two cache lines: head and tail. */
export const RING_COUNTERS_BYTES = 128;
/** Keeps payloads 8-aligned: V8 copies unaligned shared memory byte by byte. */
const FRAME_HEADER_BYTES = 16;
const SKIP = -1;

export class ByteRing {
  /** The largest payload that always fits into an empty ring. */
  readonly maxPayloadBytes: number;
  /** Header fields of the current frame, set by `next`. */
  kind = 0;
  id = 0;
  /** Valid until `release`. */
  payload: Uint8Array;
  readonly #head: Int32Array;
  readonly #tail: Int32Array;
  readonly #words: Int32Array;
  readonly #bytes: Uint8Array;
  readonly #mask: number;
  /** The consumer's position after the last frame that `next` returned. */
  #readTo: number;

  /**
   * @param wordsAt Offset of the head and tail counters.
   * @param dataAt Offset of the ring's data.
   * @param sizeBytes Size of the data. Must be a power of two.
   */
  constructor(buffer: SharedArrayBuffer, wordsAt: number, dataAt: number, sizeBytes: number) {
    this.#head = new Int32Array(buffer, wordsAt, 1);
    this.#tail = new Int32Array(buffer, wordsAt + RING_COUNTERS_BYTES / 2, 1);
    this.#words = new Int32Array(buffer, dataAt, sizeBytes >>> 2);
    this.#bytes = new Uint8Array(buffer, dataAt, sizeBytes);
    this.#mask = sizeBytes - 1;
    // An empty ring always has half its size contiguous, wherever the head is.
    this.maxPayloadBytes = (sizeBytes >>> 1) - 2 * FRAME_HEADER_BYTES;
    this.payload = this.#bytes.subarray(0, 0);
    this.#readTo = Atomics.load(this.#tail, 0);
  }

  get empty(): boolean {
    return Atomics.load(this.#head, 0) === Atomics.load(this.#tail, 0);
  }

  /** Returns whether a payload of this size fits. A true result holds until this thread's next push. */
  hasCapacity(payloadBytes: number): boolean {
    const frameBytes = FRAME_HEADER_BYTES + ((payloadBytes + 7) & ~7);
    const sizeBytes = this.#mask + 1;
    const head = Atomics.load(this.#head, 0);
    const at = head & this.#mask;
    const skipped = at + frameBytes > sizeBytes ? sizeBytes - at : 0;
    return ((head - Atomics.load(this.#tail, 0)) >>> 0) + skipped + frameBytes <= sizeBytes;
  }

  /** Appends a frame. Returns false if it does not fit at the moment. */
  push(kind: number, id: number, payload: Uint8Array): boolean {
    const frameBytes = FRAME_HEADER_BYTES + ((payload.length + 7) & ~7);
    const sizeBytes = this.#mask + 1;
    let head = Atomics.load(this.#head, 0);
    if (!this.hasCapacity(payload.length)) return false;
    let at = head & this.#mask;
    const skipped = at + frameBytes > sizeBytes ? sizeBytes - at : 0;
    if (skipped > 0) {
      this.#words[at >>> 2] = SKIP;
      head = (head + skipped) | 0;
      at = 0;
    }
    const word = at >>> 2;
    this.#words[word] = payload.length;
    this.#words[word + 1] = kind;
    this.#words[word + 2] = id;
    this.#bytes.set(payload, at + FRAME_HEADER_BYTES);
    Atomics.store(this.#head, 0, (head + frameBytes) | 0);
    return true;
  }

  /**
   * Exposes the next frame through `kind`, `id` and `payload`. Returns false if there is none. The payloads
   * of earlier frames stay valid until `release`.
   */
  next(): boolean {
    if (Atomics.load(this.#head, 0) === this.#readTo) return false;
    let at = this.#readTo & this.#mask;
    // The producer publishes a skip only together with the frame that follows it.
    if (this.#words[at >>> 2] === SKIP) {
      this.#readTo = (this.#readTo + this.#mask + 1 - at) | 0;
      at = 0;
    }
    const word = at >>> 2;
    const length = this.#words[word]!;
    const from = at + FRAME_HEADER_BYTES;
    if (length < 0 || from + length > this.#bytes.length) {
      throw new KvError(
        'INTERNAL',
        `frame of ${length} bytes at offset ${at} overruns the ring buffer of ${this.#bytes.length} bytes`,
      );
    }
    this.kind = this.#words[word + 1]!;
    this.id = this.#words[word + 2]!;
    this.payload = this.#bytes.subarray(from, from + length);
    this.#readTo = (this.#readTo + FRAME_HEADER_BYTES + ((length + 7) & ~7)) | 0;
    return true;
  }

  /** Frees the space of all frames that `next` has returned. */
  release(): void {
    Atomics.store(this.#tail, 0, this.#readTo);
  }
}
