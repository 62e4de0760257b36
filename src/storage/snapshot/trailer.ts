/**
 * The export and import format for snapshots: the file from docs/formats/snapshot.md, optionally followed by
 * the checksum trailer that etcd clients expect.
 *
 *     portable := file [padding sha256]
 *     padding  := zeros up to a multiple of 512 bytes
 *     sha256   := 32 bytes, over everything before it
 *
 * etcd clients detect the trailer by length alone (length % 512 is 32). This module treats a file that ends
 * with its own footer as having no trailer, even at that length. Any data after the footer other than a valid
 * trailer is corruption.
 */

import { createHash } from 'node:crypto';
import { corruptFile } from '../../foundation/errors.ts';
import type { Disk, DiskFile } from '../disk/disk.ts';
import { BLOCK_HEADER_BYTES, decodeBlockHeader, FOOTER_BYTES } from './snapshot_format.ts';
import { headerLength, readBytes, SnapshotReader } from './snapshot_reader.ts';

const ALIGNMENT_BYTES = 512;
const DIGEST_BYTES = 32;
const READ_BYTES = 1024 * 1024;

/** Returns a snapshot's size including its trailer. */
export function sizeWithTrailer(sizeBytes: number): number {
  return Math.ceil(sizeBytes / ALIGNMENT_BYTES) * ALIGNMENT_BYTES + DIGEST_BYTES;
}

/** Yields a snapshot's chunks, followed by its trailer. */
export async function* withTrailer(
  chunks: AsyncIterable<Uint8Array>,
): AsyncGenerator<Uint8Array, void, void> {
  const hash = createHash('sha256');
  let sizeBytes = 0;
  for await (const chunk of chunks) {
    hash.update(chunk);
    sizeBytes += chunk.length;
    yield chunk;
  }
  const padding = new Uint8Array(sizeWithTrailer(sizeBytes) - DIGEST_BYTES - sizeBytes);
  yield Buffer.concat([padding, hash.update(padding).digest()]);
}

/**
 * Opens a snapshot and validates its header and optional trailer. Blocks are validated as they are read.
 * @throws KvError CORRUPT; DiskError
 */
export async function openPortable(disk: Disk, path: string): Promise<SnapshotReader> {
  const file = await disk.open(path, 'read');
  try {
    const sizeBytes = await contentBytes(file);
    if (sizeBytes < file.sizeBytes()) await checkTrailer(file, sizeBytes);
    return await SnapshotReader.start(file, sizeBytes);
  } catch (error) {
    await file.close();
    throw error;
  }
}

/**
 * Returns the size without the trailer by following block lengths to the footer. The lengths are verified
 * later, when the blocks are read.
 */
async function contentBytes(file: DiskFile): Promise<number> {
  const total = file.sizeBytes();
  let at = await headerLength(file, total);
  for (;;) {
    const header = await readBytes(file, at, BLOCK_HEADER_BYTES);
    if (header.length < BLOCK_HEADER_BYTES)
      throw corruptFile(file.path, Math.min(at, total), 'the file ends without a footer');
    const { payloadLength } = decodeBlockHeader(header);
    if (payloadLength === 0) break;
    at += BLOCK_HEADER_BYTES + payloadLength;
  }
  if (at + FOOTER_BYTES > total) throw corruptFile(file.path, at, 'the file ends within its footer');
  return at + FOOTER_BYTES;
}

async function checkTrailer(file: DiskFile, sizeBytes: number): Promise<void> {
  const total = file.sizeBytes();
  if (total !== sizeWithTrailer(sizeBytes))
    throw corruptFile(file.path, sizeBytes, `${total - sizeBytes} B follow the snapshot that are none of it`);
  const hash = createHash('sha256');
  const end = total - DIGEST_BYTES;
  for (let at = 0; at < end; at += READ_BYTES)
    hash.update(await readBytes(file, at, Math.min(READ_BYTES, end - at)));
  const found = await readBytes(file, end, DIGEST_BYTES);
  if (Buffer.compare(hash.digest(), found) !== 0)
    throw corruptFile(file.path, end, 'the SHA-256 at the end is wrong');
}
