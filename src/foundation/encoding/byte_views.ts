/** Reads numbers and text from byte arrays, and copies bytes that may lie in shared memory. */

export function viewOf(bytes: Uint8Array): DataView {
  return new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
}

/** Reads a little-endian u32. */
export function u32At(bytes: Uint8Array, at: number): number {
  return (bytes[at]! | (bytes[at + 1]! << 8) | (bytes[at + 2]! << 16) | (bytes[at + 3]! << 24)) >>> 0;
}

export const strictUtf8 = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

/** Decodes part of any byte array. The two views that `toString` needs would cost more than the decoding. */
export const utf8Slice: (this: Uint8Array, start: number, end: number) => string = Buffer.prototype.utf8Slice;

/** Returns undefined if the bytes are not valid UTF-8. */
export function tryDecodeUtf8(bytes: Uint8Array, start = 0, end = bytes.length): string | undefined {
  const text = utf8Slice.call(bytes, start, end);
  // Invalid bytes become this character, which valid ones may also encode.
  if (!text.includes('\ufffd')) return text;
  try {
    return strictUtf8.decode(bytes.subarray(start, end));
  } catch {
    return undefined;
  }
}

/** Returns false if the text is not ASCII. For a short one, this is faster than Node's encoder. */
export function writeAscii(text: string, target: Uint8Array, start: number): boolean {
  for (let at = 0; at < text.length; at++) {
    const unit = text.charCodeAt(at);
    if (unit > 0x7f) return false;
    target[start + at] = unit;
  }
  return true;
}

/** A text with one character for each byte, which sorts as the key does. */
export const nameOf = (key: Uint8Array): string => Buffer.prototype.latin1Slice.call(key, 0, key.length);

/** Below this length even a copy byte by byte is faster than a native call. */
export const NATIVE_COPY_BYTES = 256;

/**
 * Like `target.set(source, at)`. V8 copies unaligned shared memory byte by byte, four times slower than the
 * memcpy behind `fill`. REQUIRES: the two ranges do not overlap.
 */
export function copyBytes(source: Uint8Array, target: Uint8Array, at: number): void {
  if (source.length < NATIVE_COPY_BYTES) target.set(source, at);
  else Buffer.prototype.fill.call(target, source, at, at + source.length);
}

/**
 * Copies bytes that will be kept for long. Node cuts small buffers from pools of 64 KiB, and one that stays
 * referenced keeps its whole pool.
 */
export function unpooled(bytes: Uint8Array): Buffer {
  const copy = Buffer.allocUnsafeSlow(bytes.length);
  copy.set(bytes);
  return copy;
}

/** The class of Node's own views. `Buffer.from` calls it after checks that take twice as long. */
export const BufferView: new (memory: ArrayBufferLike, at: number, length: number) => Buffer = Reflect.get(
  Buffer,
  Symbol.species,
);

/** Returns a Buffer over the same memory, without the first `skipped` bytes. */
export function bufferAfter(bytes: Uint8Array, skipped: number): Buffer {
  const from = Math.min(skipped, bytes.length);
  return new BufferView(bytes.buffer, bytes.byteOffset + from, bytes.length - from);
}

/** Returns a Buffer over the same memory, or the argument if it is one. */
export function bufferOf(bytes: Uint8Array): Buffer {
  if (bytes instanceof BufferView) return bytes;
  return new BufferView(bytes.buffer, bytes.byteOffset, bytes.length);
}
