/**
 * Collects the bytes of an export. Keys and values become JSON without becoming strings, because decoding,
 * escaping and encoding them again costs more than reading them from the store.
 */
import { isUtf8 } from 'node:buffer';
import { viewOf } from '../../foundation/encoding/byte_views.ts';
import { CHUNK_BYTES } from './text_input.ts';

const CONTROLS = Array.from({ length: 0x20 }, (_, code) => JSON.stringify(String.fromCharCode(code)));

/** Whether four bytes are ASCII that needs no escape. Each term flags a byte by its top bit. */
function isCopied(word: number): boolean {
  // Each `| 0` spares the check for an overflow.
  const controls = (word - 0x20202020) | 0;
  const quotes = ((word ^ 0x22222222) - 0x01010101) | 0;
  const slashes = ((word ^ 0x5c5c5c5c) - 0x01010101) | 0;
  return ((word | controls | quotes | slashes) & (0x80808080 | 0)) === 0;
}

export class ExportBuffer {
  size = 0;
  #bytes = Buffer.alloc(0);
  #words = viewOf(this.#bytes);
  /** The memory of the last key or value, which the records of a page share. */
  #memory: ArrayBufferLike | undefined;
  #source = this.#words;

  #reserve(count: number): Buffer {
    if (this.size + count <= this.#bytes.length) return this.#bytes;
    const larger = Buffer.allocUnsafeSlow(this.size + count + 2 * CHUNK_BYTES);
    this.#bytes.copy(larger, 0, 0, this.size);
    [this.#bytes, this.#words] = [larger, viewOf(larger)];
    return larger;
  }

  text(text: string): void {
    this.size += this.#reserve(3 * text.length).write(text, this.size);
  }

  /** Faster than `text` for a few bytes. */
  short(bytes: Uint8Array): void {
    const out = this.#reserve(bytes.length);
    const at = this.size;
    for (let i = 0; i < bytes.length; i++) out[at + i] = bytes[i]!;
    this.size = at + bytes.length;
  }

  /** Writes `label`, and the bytes from `from` on as a JSON string, or nothing unless they are UTF-8. */
  jsonString(label: Uint8Array, bytes: Uint8Array, from = 0): boolean {
    const { length, buffer, byteOffset } = bytes;
    if (this.#memory !== buffer) [this.#memory, this.#source] = [buffer, new DataView(buffer)];
    // A control character may take six bytes.
    const out = this.#reserve(label.length + 6 * length + 2);
    const source = this.#source;
    const words = this.#words;
    const start = this.size;
    this.short(label);
    let at = this.size;
    let bits = 0;
    out[at++] = 0x22;
    for (let i = from; i < length; i++) {
      for (; i + 4 < length; i += 4, at += 4) {
        const word = source.getInt32(byteOffset + i, true);
        if (!isCopied(word)) break;
        words.setInt32(at, word, true);
      }
      const byte = bytes[i]!;
      bits |= byte;
      if (byte === 0x22 || byte === 0x5c) out[at++] = 0x5c;
      if (byte >= 0x20) out[at++] = byte;
      else for (let n = 1; n < CONTROLS[byte]!.length - 1; n++) out[at++] = CONTROLS[byte]!.charCodeAt(n);
    }
    out[at++] = 0x22;
    this.size = bits < 0x80 || isUtf8(bytes.subarray(from)) ? at : start;
    return this.size > start;
  }

  /** Returns what was written since the last call. The caller owns it. */
  take(): Buffer {
    const piece = this.#bytes.subarray(0, this.size);
    [this.#bytes, this.size] = [Buffer.alloc(0), 0];
    return piece;
  }
}
