/** Writes the header that links a new segment to the previous one. */
import { DiskError } from '../../disk/disk.ts';
import { encodeHeader, HEADER_BYTES } from '../segments/format.ts';
import type { Segment } from '../segments/segment.ts';
import { storageFailed } from '../segments/storage_failure.ts';
import type { LogStart, WriterState } from './batch.ts';
import { writeUnlessFull } from './write_unless_full.ts';

/**
 * Writes a segment's header from the log's `start`, its `last` entry and the durable position `synced`.
 * Returns false, leaving the segment unchanged, if the disk is full.
 * REQUIRES: `segment.position` is set.
 * @throws DiskError, or KvError STORAGE_FAILED.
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
  const outcome = writeUnlessFull(file, [header], 0);
  if (outcome === 'refused') return false;
  // Recovery might accept the partial header as valid, so fail the log.
  if (outcome === 'torn') {
    const error = new DiskError('NO_SPACE', file.path, `${file.path}: part of a header cannot be taken back`);
    throw storageFailed(error);
  }
  segment.end = HEADER_BYTES;
  return true;
}
