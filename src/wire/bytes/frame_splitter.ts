/**
 * Splits a byte stream into length-prefixed frames, for the client protocol and the peer protocol.
 *
 *     frame := length:u32le payload:byte[length]
 *
 * Invariants: the splitter checks a length before it allocates for it. It copies only frames that span
 * chunks. It never reuses memory, so a payload stays valid for as long as it is referenced.
 */

export const LENGTH_BYTES = 4;
const EMPTY = new Uint8Array(0);

export class FrameSplitter {
  /** The payload of the current frame is [start, end) of `bytes`. */
  bytes: Uint8Array = EMPTY;
  start = 0;
  end = 0;
  /** Bytes received that `next` has not returned yet. */
  unreadBytes = 0;
  readonly #checkLength: (length: number) => void;
  readonly #trustsLengths: boolean;
  readonly #queued: Uint8Array[] = [];
  #chunk: Uint8Array = EMPTY;
  #at = 0;
  /** The length of the next frame, and how many of its four bytes have arrived. */
  #length = 0;
  #lengthBytes = 0;
  #partial: Uint8Array = EMPTY;
  #partialBytes = 0;
  /** If true, the rest of the incomplete frame is counted but not kept. */
  #truncated = false;

  /**
   * @param checkLength Throws to reject a frame.
   * @param trustsLengths If true, allocates the declared length up front. Otherwise allocates at most twice
   * the bytes received.
   */
  constructor(checkLength: (length: number) => void, trustsLengths: boolean) {
    this.#checkLength = checkLength;
    this.#trustsLengths = trustsLengths;
  }

  /** The caller must not change the chunk afterwards. */
  push(chunk: Uint8Array): void {
    if (chunk.length > 0) this.#queued.push(chunk);
    this.unreadBytes += chunk.length;
  }

  /** Advances to the next complete frame. Returns false if more bytes are needed. */
  next(): boolean {
    for (; this.#lengthBytes < LENGTH_BYTES; this.#lengthBytes++) {
      if (!this.#hasBytes()) return false;
      this.#length |= this.#chunk[this.#at++]! << (8 * this.#lengthBytes);
    }
    const length = this.#length >>> 0;
    this.#checkLength(length);
    if (this.#partialBytes === 0 && this.#chunk.length - this.#at >= length) {
      this.bytes = this.#chunk;
      this.start = this.#at;
      this.#at += length;
    } else if (!this.#assemble(length)) return false;
    this.end = Math.min(this.start + length, this.bytes.length);
    this.unreadBytes -= LENGTH_BYTES + length;
    this.#length = 0;
    this.#lengthBytes = 0;
    return true;
  }

  /** Cuts the incomplete frame down to its first bytes, which `next` returns once the rest has passed. */
  truncate(keptBytes: number): void {
    this.#partial = new Uint8Array(this.#partial.subarray(0, keptBytes));
    this.#truncated = true;
  }

  #hasBytes(): boolean {
    if (this.#at < this.#chunk.length) return true;
    // An idle connection must not keep its last frame alive.
    this.bytes = EMPTY;
    this.#chunk = this.#queued.shift() ?? EMPTY;
    this.#at = 0;
    return this.#chunk !== EMPTY;
  }

  #assemble(length: number): boolean {
    while (this.#partialBytes < length) {
      if (!this.#hasBytes()) return false;
      const piece = this.#chunk.subarray(this.#at, this.#at + length - this.#partialBytes);
      const neededBytes = this.#partialBytes + piece.length;
      if (!this.#truncated && neededBytes > this.#partial.length) {
        const larger = Buffer.allocUnsafe(this.#trustsLengths ? length : Math.min(length, 2 * neededBytes));
        larger.set(this.#partial);
        this.#partial = larger;
      }
      if (!this.#truncated) this.#partial.set(piece, this.#partialBytes);
      this.#partialBytes = neededBytes;
      this.#at += piece.length;
    }
    this.bytes = this.#partial;
    this.start = 0;
    this.#partial = EMPTY;
    this.#partialBytes = 0;
    this.#truncated = false;
    return true;
  }
}
