/** Copies bytes that may lie in shared memory, such as values of memtables and cached blocks. */

/** Below this length even a copy byte by byte is faster than a native call. */
const NATIVE_COPY_BYTES = 256;
const { fill } = Buffer.prototype;

/**
 * Like `target.set(source, at)`. V8 copies unaligned shared memory byte by byte, four times slower than the
 * memcpy behind `fill`. REQUIRES: the two ranges do not overlap.
 */
export function copyBytes(source: Uint8Array, target: Uint8Array, at: number): void {
  if (source.length < NATIVE_COPY_BYTES) target.set(source, at);
  else fill.call(target, source, at, at + source.length);
}
