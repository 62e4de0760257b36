/** Opens a log directory: creates a new log, or replays and repairs the existing one. */
import type { Ports } from '../../foundation/ports.ts';
import type { Disk } from '../disk/disk.ts';
import { parentOf } from '../disk/disk.ts';
import { closeAll, openSegmentFiles, Replay, readLog, repairLog } from './recovery/recovery.ts';
import { DurableMark } from './segments/durable_mark.ts';
import { encodeHeader } from './segments/format.ts';
import type { Segment } from './segments/segment.ts';
import { createSegmentFile, removeRecycledFiles } from './writer/segment_files.ts';

interface OpenedLog {
  readonly replay: Replay;
  /** Oldest first. Never empty. */
  readonly segments: Segment[];
  readonly mark: DurableMark;
}

/** Creates a directory and its missing ancestors, and syncs the parent of each. */
async function makeDirectories(disk: Disk, path: string): Promise<void> {
  const parent = parentOf(path) || '.';
  if (!(await disk.exists(path))) {
    if (parent !== '/' && parent !== '.' && !(await disk.exists(parent))) await makeDirectories(disk, parent);
    await disk.makeDirectory(path);
  }
  // Sync even if the directory existed, because its creator may have crashed before syncing.
  await disk.syncDirectory(parent);
}

/** Opens or creates the log. All returned state is durable. */
export async function openLog(disk: Disk, path: string, ports: Ports): Promise<OpenedLog> {
  await makeDirectories(disk, path);
  const mark = await DurableMark.read(disk, path);
  const files = await openSegmentFiles(disk, path, 'open');
  try {
    const image = await readLog(files, path, mark.place);
    await removeRecycledFiles(disk, path);
    await repairLog(disk, path, image);
    if (image.segments.length > 0) {
      // A previous process may have created a segment without syncing the directory.
      await disk.syncDirectory(path);
      return { replay: image.replay, segments: image.segments, mark };
    }
  } catch (error) {
    await closeAll(files);
    throw error;
  }
  return { replay: new Replay(), segments: [await createLog(disk, path, ports)], mark };
}

async function createLog(disk: Disk, path: string, ports: Ports): Promise<Segment> {
  const segment = await createSegmentFile(disk, path, 1, ports);
  const header = encodeHeader(
    {
      sequence: 1,
      position: 0,
      synced: 0,
      lowestSequence: 1,
      startIndex: 0,
      startTerm: 0,
      lastIndex: 0,
      lastTerm: 0,
      term: 0,
      vote: 0,
      commit: 0,
    },
    segment.seed,
  );
  segment.file.writeSync([header], 0);
  segment.allocatedEnd = header.byteLength;
  await segment.file.sync();
  await disk.syncDirectory(path);
  return segment;
}
