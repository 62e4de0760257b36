/** Writes the header with which a segment takes its place behind the one before it. */
import { DiskError } from '../../disk/disk.ts';
import { encodeHeader, HEADER_BYTES } from '../segments/format.ts';
import type { Segment } from '../segments/segment.ts';
import { storageFailed } from '../segments/storage_failure.ts';
import type { LogStart, WriterState } from './batch.ts';
import { writeIfRoom } from './write_if_room.ts';

/**
 * `start`, `last`: where the log starts, and its last entry so far; everything before `synced` is durable. False: the disk has no room for the header, and the segment is as
 * it was. REQUIRES: the segment has its position. @throws DiskError; KvError STORAGE_FAILED
 */
export function beginSegment(
  segment: Segment,
  state: WriterState,
  start: LogStart,
  last: { readonly index: number; readonly term: number },
  synced: number,
): boolean {
  const header = encodeHeader(
    {
      sequence: segment.sequence,
      position: segment.position,
      synced,
      lowestSequence: start.lowestSequence,
      startIndex: start.index,
      startTerm: start.term,
      lastIndex: last.index,
      lastTerm: last.term,
      ...state.hardState,
    },
    segment.seed,
  );
  const { file } = segment;
  const outcome = writeIfRoom(file, [header], 0);
  if (outcome === 'refused') return false;
  // Whoever opens the log might believe it.
  if (outcome === 'torn') {
    const error = new DiskError('NO_SPACE', file.path, `${file.path}: part of a header cannot be taken back`);
    throw storageFailed(error);
  }
  segment.end = HEADER_BYTES;
  return true;
}
