/**
 * Native CRC-32 (IEEE 802.3, as in zlib and gzip).
 *
 * `crc32(data, seed)` continues from `seed`: crc32(b, crc32(a)) equals crc32(a + b). With a different seed
 * per file, bytes from one file never validate in another.
 */
import { crc32 as native } from 'node:zlib';

/** V8 keeps a typed array of up to this size on its heap. */
const MAX_ON_HEAP_BYTES = 64;

export function crc32(data: string | Uint8Array, seed = 0): number {
  // For an empty array without memory behind it, zlib gets a null pointer and returns 0 instead of the seed.
  if (data.length === 0) return seed;
  // Node.js must allocate to read a string or an array on the heap. If that starts a garbage collection while
  // optimized code makes the call, V8 aborts the process. A Buffer needs no such allocation.
  return native(
    typeof data === 'string' || data.length <= MAX_ON_HEAP_BYTES ? Buffer.from(data) : data,
    seed,
  );
}
