/**
 * Recovers the readable entries of a log that is too corrupt to open.
 *
 * Corruption splits a log into runs of consecutive entries. Salvage uses the most recently written run that
 * continues from a known state.
 */
import type { Entry, HardState } from '../../raft/types.ts';
import type { Disk } from '../disk/disk.ts';
import { readEntries } from './entry_reader.ts';
import { closeAll, LogScan, openSegmentFiles, type SegmentFile } from './recovery/recovery.ts';

const PAGE_BYTES = 1024 * 1024;

/**
 * Passes the consecutive entries after `index` to `onPage`, page by page, without modifying the log. Returns
 * the hard state at their end, or undefined if no run continues from `index`.
 * @throws DiskError, or KvError CORRUPT.
 */
export async function salvageEntries(
  disk: Disk,
  path: string,
  index: number,
  onPage: (entries: readonly Entry[]) => Promise<void>,
): Promise<HardState | undefined> {
  const files = await openSegmentFiles(disk, path, 'read');
  try {
    const run = await newestRun(files, index);
    if (run === undefined) return undefined;
    const { lastIndex, positions, hardState } = run.replay;
    for (let from = index + 1; from <= lastIndex; ) {
      const page: Entry[] = [];
      readEntries(run.segments, positions, from, lastIndex + 1, PAGE_BYTES, page);
      await onPage(page);
      from += page.length;
    }
    return hardState;
  } finally {
    await closeAll(files);
  }
}

async function newestRun(files: readonly SegmentFile[], index: number): Promise<LogScan | undefined> {
  let newest: LogScan | undefined;
  for (let from = 0; from < files.length; ) {
    const scan = new LogScan(files.slice(from));
    await scan.run();
    // Files are in write order, so the last matching run is the newest.
    if (scan.segments.length > 0 && scan.replay.positions.first <= index + 1) newest = scan;
    from += Math.max(1, scan.segments.length);
  }
  return newest;
}
