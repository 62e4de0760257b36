/**
 * Reads what can still be read of a log that is refused as damaged.
 *
 * Damage splits a log into runs of entries that follow each other. Only a run that goes on from a known state is of use, and of those the one that was written last.
 */
import type { Entry, HardState } from '../../raft/types.ts';
import type { Disk } from '../disk/disk.ts';
import { readEntries } from './entry_reader.ts';
import { closeAll, openSegmentFiles, Scan, type SegmentFile } from './recovery/recovery.ts';

const PAGE_BYTES = 1024 * 1024;

/**
 * Hands over the entries after `index`, page by page, as far as they go without a gap. Gives the hard state as of their end; undefined when nothing of the log goes on from there.
 * Changes nothing. @throws DiskError; KvError CORRUPT
 */
export async function salvageEntries(
  disk: Disk,
  path: string,
  index: number,
  take: (entries: readonly Entry[]) => Promise<void>,
): Promise<HardState | undefined> {
  const files = await openSegmentFiles(disk, path, 'read');
  try {
    const run = await newestRun(files, index);
    if (run === undefined) return undefined;
    const { lastIndex, positions, hardState } = run.replay;
    for (let from = index + 1; from <= lastIndex; ) {
      const page: Entry[] = [];
      readEntries(run.segments, positions, from, lastIndex + 1, PAGE_BYTES, page);
      await take(page);
      from += page.length;
    }
    return hardState;
  } finally {
    await closeAll(files);
  }
}

async function newestRun(files: readonly SegmentFile[], index: number): Promise<Scan | undefined> {
  let newest: Scan | undefined;
  for (let from = 0; from < files.length; ) {
    const scan = new Scan(files.slice(from));
    await scan.run();
    // Positions ascend with the files: the last run is the one that was written last.
    if (scan.segments.length > 0 && scan.replay.positions.first <= index + 1) newest = scan;
    from += Math.max(1, scan.segments.length);
  }
  return newest;
}
