/** The chunks of a stream that its reader has not passed yet, so that it can read them like a file. */
export class ChunkWindow {
  /** The offset of the next chunk. */
  end = 0;
  readonly #chunks: Uint8Array[] = [];
  /** The offset of the first of `#chunks`. */
  #start = 0;
  readonly #onPassed: ((chunk: Uint8Array) => void) | undefined;

  /** @param onPassed Called with each chunk that the window drops. */
  constructor(onPassed?: (chunk: Uint8Array) => void) {
    this.#onPassed = onPassed;
  }

  /** REQUIRES: the chunk never changes. */
  add(chunk: Uint8Array): void {
    this.#chunks.push(chunk);
    this.end += chunk.length;
  }

  /**
   * Returns the bytes of a range that have arrived, as a view unless they span chunks. Drops the chunks
   * before them.
   * REQUIRES: no range starts before the previous one.
   */
  bytesAt(offset: number, length: number): Uint8Array {
    while (this.#chunks.length > 0 && this.#start + this.#chunks[0]!.length <= offset) {
      const chunk = this.#chunks.shift()!;
      this.#start += chunk.length;
      this.#onPassed?.(chunk);
    }
    const pieces: Uint8Array[] = [];
    let at = this.#start;
    for (const chunk of this.#chunks) {
      if (at >= offset + length) break;
      pieces.push(chunk.subarray(Math.max(0, offset - at), offset + length - at));
      at += chunk.length;
    }
    const bytes = pieces.length === 1 ? pieces[0]! : Buffer.concat(pieces);
    // No Buffer, whose `slice` would not copy.
    return new Uint8Array(bytes.buffer, bytes.byteOffset, bytes.length);
  }

  clear(): void {
    this.#chunks.length = 0;
  }
}

/**
 * Frees a chunk's whole buffer now, which empties every view of it. V8 would otherwise start a full
 * collection for every 32 MiB of chunks.
 */
export function freeChunk({ buffer }: Uint8Array): void {
  if (buffer instanceof ArrayBuffer) buffer.transfer(0);
}
