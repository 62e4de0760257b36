/**
 * Collects the bytes of an export. Keys and values become JSON without becoming strings, because decoding,
 * escaping and encoding them again costs more than reading them from the store.
 */
import { isUtf8 } from 'node:buffer';
import { viewOf } from '../../foundation/byte_views.ts';
import { CHUNK_BYTES } from './text_input.ts';

const [QUOTE, BACKSLASH] = [0x22, 0x5c];
const CONTROLS = Array.from({ length: 0x20 }, (_, code) => JSON.stringify(String.fromCharCode(code)));

/** Whether four bytes are ASCII that needs no escape. Each term flags a byte by its top bit. */
const isCopied = (word: number): boolean =>
  ((word | (word - 0x20202020) | ((word ^ 0x22222222) - 0x01010101) | ((word ^ 0x5c5c5c5c) - 0x01010101)) &
    0x80808080) ===
  0;

export class ExportBuffer {
  size = 0;
  #bytes = Buffer.alloc(0);
  #words = viewOf(this.#bytes);
  /** The memory of the last key or value, which the records of a page share. */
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

  /** Faster than `text` for a few characters. */
  ascii(text: string): void {
    const out = this.#reserve(text.length);
    for (let i = 0; i < text.length; i++) out[this.size++] = text.charCodeAt(i);
  }

  /** Writes `label`, and the text as `JSON.stringify` does. Writes nothing unless the bytes are UTF-8. */
  jsonString(label: string, bytes: Uint8Array): boolean {
    const { length, buffer, byteOffset } = bytes;
    if (this.#source.buffer !== buffer) this.#source = new DataView(buffer);
    // A control character may take six bytes.
    const out = this.#reserve(label.length + 6 * length + 2);
    const [source, words, start] = [this.#source, this.#words, this.size];
    this.ascii(label);
    let [at, bits] = [this.size, 0];
    out[at++] = QUOTE;
    for (let i = 0; i < length; i++) {
      for (; i + 4 < length; i += 4, at += 4) {
        const word = source.getInt32(byteOffset + i, true);
        if (!isCopied(word)) break;
        words.setInt32(at, word, true);
      }
      const byte = bytes[i]!;
      bits |= byte;
      if (byte === QUOTE || byte === BACKSLASH) out[at++] = BACKSLASH;
      if (byte >= 0x20) out[at++] = byte;
      else for (let n = 1; n < CONTROLS[byte]!.length - 1; n++) out[at++] = CONTROLS[byte]!.charCodeAt(n);
    }
    out[at++] = QUOTE;
    this.size = bits < 0x80 || isUtf8(bytes) ? at : start;
    return this.size > start;
  }

  /** Returns what was written since the last call. The caller owns it. */
  take(): Buffer {
    const piece = this.#bytes.subarray(0, this.size);
    [this.#bytes, this.size] = [Buffer.alloc(0), 0];
    return piece;
  }
}
