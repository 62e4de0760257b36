/**
 * Writes to the log that a full disk may refuse although there was room a moment ago.
 *
 * A part of such a write may be there. Zeros that are written behind it later could complete it, so its beginning is blanked.
 */
import type { DiskFile } from '../../disk/disk.ts';
import { HEADER_BYTES } from '../segments/format.ts';
import { isNoSpace } from '../segments/storage_failure.ts';

/** A segment's header, and more than a record's. */
const NOTHING = new Uint8Array(HEADER_BYTES);

/**
 * - written: all of it
 * - refused: the disk has no room, and nothing is left that could read as a record or a header
 * - torn: the disk has no room, not even for blanking what is left of the write
 */
export type WriteOutcome = 'written' | 'refused' | 'torn';

/** What was not written is to be written again in the same place, before anything behind it. @throws DiskError */
export function writeIfRoom(file: DiskFile, parts: readonly Uint8Array[], offset: number): WriteOutcome {
  try {
    file.writeSync(parts, offset);
    return 'written';
  } catch (error) {
    if (!isNoSpace(error)) throw error;
    return isBlanked(file, offset) ? 'refused' : 'torn';
  }
}

function isBlanked(file: DiskFile, offset: number): boolean {
  try {
    // Takes no new room, but for disks that copy on write.
    file.writeSync([NOTHING], offset);
  } catch (error) {
    // What matters is what can be read.
    if (!isNoSpace(error)) throw error;
  }
  const found = new Uint8Array(HEADER_BYTES);
  file.readSync(found, offset);
  return found.every((byte) => byte === 0);
}
