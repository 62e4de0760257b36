/**
 * Marks a snapshot as in use by a restore, so that retention deletes neither it nor any later object.
 *
 * Invariant: a marker expires after `READER_MARK_TTL_MS` and is renewed until it is released, so a killed
 * restore does not block retention for long.
 */
import { KvError } from '../../foundation/errors.ts';
import type { Ports } from '../../foundation/ports.ts';
import { type ArchivedSnapshot, readerName } from './archive_format.ts';
import { type ArchiveTarget, deleteIfAllowed } from './archive_target.ts';

/** The lifetime of a marker, measured from the storage system's modification time. */
export const READER_MARK_TTL_MS = 60 * 60_000;
const RENEW_MS = READER_MARK_TTL_MS / 6;

/**
 * Writes a marker and returns a function that releases it. Call this before reading the first object. With
 * read-only access or a full disk no marker is written, and the restore relies on the extra snapshot that
 * retention keeps.
 */
export async function markReading(
  target: ArchiveTarget,
  snapshot: ArchivedSnapshot,
  ports: Ports,
): Promise<() => Promise<void>> {
  const name = readerName(snapshot, Buffer.from(ports.random.bytes(8)).toString('hex'));
  const write = (): Promise<void> => target.put(name, Buffer.from('reading\n'));
  try {
    await write();
  } catch (error) {
    if (error instanceof KvError && ['PERMISSION_DENIED', 'NO_SPACE'].includes(error.code))
      return async () => undefined;
    throw error;
  }
  // Ignore a failed renewal: several more follow before the marker expires.
  const timer = ports.timers.every(RENEW_MS, () => void write().catch(() => undefined));
  return async () => {
    timer.cancel();
    await deleteIfAllowed(target, name);
  };
}
