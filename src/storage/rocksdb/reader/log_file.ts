/**
 * Reads the records of RocksDB's manifests and write-ahead logs.
 *
 *     file     := block*                    32 KiB each, but the last
 *     block    := fragment* padding         the padding is shorter than a header
 *     fragment := crc:u32 length:u16 type:u8 byte[length]
 *
 * `crc` covers the type and the bytes. A record is one FULL fragment, or FIRST MIDDLE* LAST.
 */
import type { Disk } from '../../disk/disk.ts';
import { corruptFileError, Fields, maskedCrc, openRequired } from './encoding.ts';

const BLOCK_BYTES = 32 * 1024;
const HEADER_BYTES = 7;
const FULL = 1;
const FIRST = 2;
const LAST = 4;

/** Bytes that hold no whole record. */
export interface Gap {
  readonly offset: number;
  readonly problem: 'incomplete record' | 'record checksum mismatch';
}

/**
 * After a bad fragment, continues with the next block, as RocksDB does.
 * @throws KvError CORRUPT; DiskError
 */
export async function* readLogFile(disk: Disk, path: string): AsyncGenerator<Fields | Gap, void, void> {
  const file = await openRequired(disk, path);
  try {
    let parts: Buffer[] = [];
    let recordOffset = 0;
    const gap = (offset: number, problem: Gap['problem'] = 'incomplete record'): Gap => {
      parts = [];
      return { offset, problem };
    };
    for (let start = 0; start < file.sizeBytes(); start += BLOCK_BYTES) {
      const block = Buffer.alloc(BLOCK_BYTES);
      const size = await file.read(block, start);
      for (let at = 0; at < size && at + HEADER_BYTES <= BLOCK_BYTES;) {
        const offset = start + at;
        const length = block.readUInt16LE(at + 4);
        const type = block[at + 6]!;
        const end = at + HEADER_BYTES + length;
        if (end > size || (type === 0 && length === 0)) {
          yield gap(offset);
          break;
        }
        if (block.readUInt32LE(at) !== maskedCrc(block.subarray(at + 6, end))) {
          yield gap(offset, 'record checksum mismatch');
          break;
        }
        if (type < FULL || type > LAST)
          throw corruptFileError(path, offset, `unsupported record type ${type}`);
        at = end;
        if (type === FULL || type === FIRST) {
          if (parts.length > 0) yield gap(recordOffset);
          recordOffset = offset;
        } else if (parts.length === 0) {
          yield gap(offset);
          continue;
        }
        parts.push(block.subarray(end - length, end));
        if (type === FULL || type === LAST)
          yield new Fields(Buffer.concat(parts.splice(0)), path, recordOffset);
      }
    }
    if (parts.length > 0) yield gap(recordOffset);
  } finally {
    await file.close();
  }
}
