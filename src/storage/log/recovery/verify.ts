/** Verifies a log offline and reports all corruption without modifying any file. */

import { KvError } from '../../../foundation/errors.ts';
import type { Disk } from '../../disk/disk.ts';
import { DurableMark } from '../segments/durable_mark.ts';
import { HEADER_BYTES } from '../segments/format.ts';
import { RecordReader } from '../segments/record_reader.ts';
import { closeAll, expectedEndOf, openSegmentFiles, readLog, type SegmentFile } from './recovery.ts';

interface LogDamage {
  readonly file: string;
  readonly offset: number;
  readonly problem: string;
  /**
   * 'tornTail' is an unacknowledged partial write, which opening the log truncates. 'damage' makes opening
   * fail.
   */
  readonly severity: 'damage' | 'tornTail';
}

/**
 * Returns all damage in the log at `path`, in order. If the log is readable, calls `onStart` with the index
 * before its first entry.
 * REQUIRES: the log is not open.
 * @throws DiskError if the disk cannot be read.
 */
export async function verifyLog(
  disk: Disk,
  path: string,
  onStart: (startIndex: number) => void = () => undefined,
): Promise<LogDamage[]> {
  const { place } = await DurableMark.read(disk, path);
  const files = await openSegmentFiles(disk, path, 'read');
  try {
    let torn: { path: string; offset: number; problem: string } | undefined;
    const found: LogDamage[] = [];
    try {
      const image = await readLog(files, path, place);
      torn = image.torn;
      if (image.files.length > 0) onStart(image.replay.startIndex);
    } catch (error) {
      if (!(error instanceof KvError)) throw error;
      found.push(damageOf(error));
    }
    if (torn !== undefined) {
      return [{ file: torn.path, offset: torn.offset, problem: torn.problem, severity: 'tornTail' }];
    }
    // A log that replays fully is undamaged. Otherwise check each segment to find all damage.
    if (found.length > 0)
      for (const [i, file] of files.entries()) await checkSegment(file, expectedEndOf(files, i), found);
    return found.sort((a, b) => (a.file === b.file ? a.offset - b.offset : a.file < b.file ? -1 : 1));
  } finally {
    await closeAll(files);
  }
}

function damageOf(error: KvError): LogDamage {
  const { file, offset, problem } = error.details;
  return {
    file: String(file ?? ''),
    offset: typeof offset === 'number' ? offset : 0,
    problem: typeof problem === 'string' ? problem : error.message,
    severity: 'damage',
  };
}

async function checkSegment(segment: SegmentFile, end: number, found: LogDamage[]): Promise<void> {
  const { path, file, name, header } = segment;
  const report = (offset: number, problem: string): void => {
    if (!found.some((damage) => damage.file === path && damage.offset === offset)) {
      found.push({ file: path, offset, problem, severity: 'damage' });
    }
  };
  const reader = new RecordReader(file, name.seed);
  if (header === 'damaged') report(0, 'damaged segment header');
  else if (header === 'blank' && (await reader.nextValid(HEADER_BYTES, -1)) >= 0)
    report(0, 'blank segment header');
  for (let offset = HEADER_BYTES; offset !== end;) {
    const record = reader.peek(offset) ?? (await reader.at(offset));
    if (record.type === 'record') {
      offset += record.sizeBytes;
      continue;
    }
    const next = await reader.nextValid(offset, -1);
    if (next >= 0) report(offset, record.type === 'bad' ? record.problem : 'log records are missing');
    else if (record.type === 'bad') report(offset, record.problem);
    if (next < 0) return;
    offset = next;
  }
}
