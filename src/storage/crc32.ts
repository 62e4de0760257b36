/**
 * Native CRC-32 (IEEE 802.3, as in zlib and gzip).
 *
 * `crc32(data, seed)` continues from `seed`: crc32(b, crc32(a)) equals crc32(a + b). With a different seed
 * per file, bytes from one file never validate in another.
 */
export { crc32 } from 'node:zlib';
