/**
 * Tells the archiver that somebody restores from a snapshot, so that it deletes nothing from there on.
 *
 * Invariant: a mark counts for MARK_MS and is renewed until it is released: a restore that was killed holds nothing back for long.
 */
import { KvError } from '../../errors.ts';
import type { Ports } from '../../ports.ts';
import { type ArchivedSnapshot, readerName } from './archive_format.ts';
import type { ArchiveTarget } from './archive_target.ts';

/** Counted by the clock of the place that keeps the archive. */
export const MARK_MS = 60 * 60_000;
const RENEW_MS = MARK_MS / 6;

/** To be called before the first object is read. Gives what ends it. Who may only read the archive goes without a mark: retention keeps one snapshot more than it must. */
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
    if (error instanceof KvError && error.code === 'PERMISSION_DENIED') return async () => undefined;
    throw error;
  }
  // One that fails is followed by others before the mark has lost its time.
  const timer = ports.timers.every(RENEW_MS, () => void write().catch(() => undefined));
  return async () => {
    timer.cancel();
    await target.delete(name);
  };
}
