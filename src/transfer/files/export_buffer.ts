/**
 * Collects the bytes of an export. Keys and values become JSON without becoming strings, because decoding,
 * escaping and encoding them again costs more than reading them from the store.
 *
 * Invariant: `jsonString` writes what `escapeJson(JSON.stringify(text))` returns.
 */
import { isUtf8 } from 'node:buffer';
import { viewOf } from '../../foundation/byte_views.ts';
import { escapeJson } from '../../foundation/observability/text_lines.ts';
import { CHUNK_BYTES } from './text_input.ts';

const QUOTE = 0x22;
const BACKSLASH = 0x5c;
/** A control character becomes `\u00XX`. */
const MAX_BYTES_PER_BYTE = 6;
/** A piece ends with the record that exceeds `CHUNK_BYTES`. */
const FIRST_BYTES = CHUNK_BYTES + 32 * 1024;

/** By code point, once it has occurred: its escape, or null if it has none. */
const escapes = new Array<string | null | undefined>(0x10000);

function escapeOf(code: number): string | null {
  const known = escapes[code];
  if (known !== undefined) return known;
  const escaped = escapeJson(JSON.stringify(String.fromCharCode(code))).slice(1, -1);
  escapes[code] = escaped.length > 1 ? escaped : null;
  return escapes[code];
}

/** Whether four bytes are printable ASCII without a quote or a backslash. Each term flags bytes by their top bit. */
function needsNoEscape(word: number): boolean {
  const controls = word - 0x20202020;
  const quotes = (word ^ 0x22222222) - 0x01010101;
  const backslashes = (word ^ 0x5c5c5c5c) - 0x01010101;
  const beyondTilde = (word + 0x01010101) | word;
  return ((controls | quotes | backslashes | beyondTilde) & 0x80808080) === 0;
}

/** REQUIRES: a character of one to three bytes begins at `at`. */
function codeAt(bytes: Uint8Array, at: number): number {
  const first = bytes[at]!;
  if (first < 0x80) return first;
  const second = bytes[at + 1]! & 0x3f;
  return first < 0xe0
    ? ((first & 0x1f) << 6) | second
    : ((first & 0xf) << 12) | (second << 6) | (bytes[at + 2]! & 0x3f);
}

function copyAscii(text: string, out: Uint8Array, start: number): number {
  for (let i = 0; i < text.length; i++) out[start + i] = text.charCodeAt(i);
  return start + text.length;
}

export class ExportBuffer {
  size = 0;
  #bytes = Buffer.allocUnsafeSlow(FIRST_BYTES);
  #words = viewOf(this.#bytes);
  /** Of the last key or value. Those of a page share their memory. */
  #source: DataView = new DataView(new ArrayBuffer(0));

  #reserve(count: number): Buffer {
    if (this.size + count > this.#bytes.length) {
      const larger = Buffer.allocUnsafeSlow(this.size + count + CHUNK_BYTES);
      this.#bytes.copy(larger, 0, 0, this.size);
      [this.#bytes, this.#words] = [larger, viewOf(larger)];
    }
    return this.#bytes;
  }

  text(text: string): void {
    this.size += this.#reserve(3 * text.length).write(text, this.size);
  }

  /** Faster than `text` for a few characters. */
  ascii(text: string): void {
    this.size = copyAscii(text, this.#reserve(text.length), this.size);
  }

  /** Writes `label` and the bytes in quotes. Returns false, and writes nothing, unless they are UTF-8. */
  jsonString(label: string, bytes: Uint8Array): boolean {
    const { length, buffer, byteOffset } = bytes;
    if (this.#source.buffer !== buffer) this.#source = new DataView(buffer);
    const out = this.#reserve(label.length + MAX_BYTES_PER_BYTE * length + 2);
    let at = copyAscii(label, out, this.size);
    const [source, words] = [this.#source, this.#words];
    let bits = 0;
    out[at++] = QUOTE;
    for (let i = 0; i < length; i++) {
      for (; i + 4 < length; i += 4, at += 4) {
        const word = source.getInt32(byteOffset + i, true);
        if (!needsNoEscape(word)) break;
        words.setInt32(at, word, true);
      }
      const byte = bytes[i]!;
      if (byte >= 0x20 && byte < 0x7f) {
        if (byte === QUOTE || byte === BACKSLASH) out[at++] = BACKSLASH;
        out[at++] = byte;
        continue;
      }
      bits |= byte;
      const escaped = byte >= 0xf0 || (byte & 0xc0) === 0x80 ? null : escapeOf(codeAt(bytes, i));
      if (escaped === null) out[at++] = byte;
      else {
        at = copyAscii(escaped, out, at);
        i += byte < 0x80 ? 0 : byte < 0xe0 ? 1 : 2;
      }
    }
    if (bits >= 0x80 && !isUtf8(bytes)) return false;
    out[at++] = QUOTE;
    this.size = at;
    return true;
  }

  /** Returns what was written since the last call. The caller owns it. */
  take(): Buffer {
    const piece = this.#bytes.subarray(0, this.size);
    [this.#bytes, this.size] = [Buffer.allocUnsafeSlow(FIRST_BYTES), 0];
    this.#words = viewOf(this.#bytes);
    return piece;
  }
}
