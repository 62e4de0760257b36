/** Encodes one record as a snapshot holds it. */
import type { StoredRecord } from '../../src/foundation/record.ts';
import { RecordList } from '../../src/storage/record_list.ts';
import { encodeRecordHeader, MAX_RECORD_HEADER_BYTES } from '../../src/storage/snapshot/snapshot_format.ts';

export function encodedRecord(record: StoredRecord): Uint8Array {
  const list = RecordList.from([record]);
  const header = Buffer.alloc(MAX_RECORD_HEADER_BYTES);
  return Uint8Array.from([
    ...header.subarray(0, encodeRecordHeader(header, 0, list, 0, undefined)),
    ...list.bytes,
  ]);
}
