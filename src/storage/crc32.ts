/**
 * Native CRC-32 (IEEE 802.3, as in zlib and gzip).
 *
 * `crc32(data, seed)` continues from `seed`: crc32(b, crc32(a)) equals crc32(a + b). With a different seed
 * per file, bytes from one file never validate in another.
 */
import { crc32 as native } from 'node:zlib';

export function crc32(data: string | Uint8Array, seed = 0): number {
  // For an empty array without memory behind it, zlib gets a null pointer and returns 0 instead of the seed.
  return data.length === 0 ? seed : native(data, seed);
}
