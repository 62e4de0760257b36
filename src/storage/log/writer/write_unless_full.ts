/**
 * Handles log writes that unexpectedly hit a full disk.
 *
 * Such a write may be partly on disk, and zeros preallocated after it could complete it into a valid record.
 * Its start is therefore overwritten with zeros.
 */
import type { DiskFile } from '../../disk/disk.ts';
import { HEADER_BYTES } from '../segments/format.ts';
import { isNoSpace } from '../segments/storage_failure.ts';

/** Enough zeros to erase a segment header or a record header. */
const ZERO_HEADER = new Uint8Array(HEADER_BYTES);

/**
 * - written: the whole write succeeded.
 * - refused: the disk is full, and nothing remains that could parse as a record or header.
 * - torn: the disk is full, and the partial write could not be erased.
 */
export type WriteOutcome = 'written' | 'refused' | 'torn';

/**
 * Attempts a write. If it does not succeed, the caller must retry at the same offset before writing past it.
 * @throws DiskError
 */
export function writeUnlessFull(file: DiskFile, parts: readonly Uint8Array[], offset: number): WriteOutcome {
  try {
    file.writeSync(parts, offset);
    return 'written';
  } catch (error) {
    if (!isNoSpace(error)) throw error;
    return erasePartialWrite(file, offset) ? 'refused' : 'torn';
  }
}

function erasePartialWrite(file: DiskFile, offset: number): boolean {
  try {
    // Overwriting needs no free space, except on copy-on-write file systems.
    file.writeSync([ZERO_HEADER], offset);
  } catch (error) {
    // Ignore NO_SPACE, because the read below determines the result.
    if (!isNoSpace(error)) throw error;
  }
  const found = new Uint8Array(HEADER_BYTES);
  file.readSync(found, offset);
  return found.every((byte) => byte === 0);
}
