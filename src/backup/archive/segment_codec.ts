/**
 * Encodes and decodes an archived log segment, a sequence of complete committed entries.
 *
 *     content := first:varint previousTerm:varint count:varint entry*
 *     entry   := term:varint kind:u8 data:byteString        indexes are consecutive from `first`
 *
 * `previousTerm` is the term of the entry before `first`, or 0 if unknown. Readers use it to check that
 * adjacent segments belong to the same history.
 */
import { isError } from '../../foundation/errors.ts';
import { ENTRY_COMMAND, ENTRY_CONFIGURATION, type Entry, type EntryKind } from '../../raft/types.ts';
import { ByteReader, ByteWriter } from '../../wire/bytes/varint.ts';
import { damagedObject, type LogSegment, segmentName } from './archive_format.ts';

export interface SegmentContent {
  readonly previousTerm: number;
  readonly entries: readonly Entry[];
}

/** REQUIRES: at least one entry. */
export function encodeSegment({ previousTerm, entries }: SegmentContent): Uint8Array {
  const sizeBytes = entries.reduce((sum, { data }) => sum + data.length + 16, 32);
  const writer = new ByteWriter(sizeBytes);
  writer.varint(entries[0]!.index).varint(previousTerm).varint(entries.length);
  for (const { term, kind, data } of entries) writer.varint(term).u8(kind).byteString(data);
  return writer.finish();
}

/**
 * The returned entries are views into `content`.
 * @throws KvError CORRUPT if the content is malformed or does not match the segment's name
 */
export function decodeSegment(segment: LogSegment, content: Uint8Array): SegmentContent {
  const name = segmentName(segment);
  const entries: Entry[] = [];
  let previousTerm = 0;
  try {
    const reader = new ByteReader(content);
    const first = reader.varint();
    previousTerm = reader.varint();
    const count = reader.count(3);
    if (first !== segment.first || first + count - 1 !== segment.last)
      throw damagedObject(
        name,
        `it holds ${count} entries starting at ${first}, which does not match its name`,
      );
    let term = previousTerm;
    for (let index = first; index < first + count; index++) {
      const entry = { index, term: reader.varint(), kind: reader.u8(), data: reader.byteString() };
      if (entry.term < term || entry.kind < ENTRY_COMMAND || entry.kind > ENTRY_CONFIGURATION)
        throw damagedObject(name, `entry ${index} is malformed`);
      term = entry.term;
      entries.push({ ...entry, kind: entry.kind as EntryKind });
    }
    reader.expectEnd();
  } catch (cause) {
    if (isError(cause) && 'code' in cause && cause.code === 'CORRUPT') throw cause;
    throw damagedObject(name, 'its content is malformed');
  }
  return { previousTerm, entries };
}
