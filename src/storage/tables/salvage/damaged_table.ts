/**
 * Reads a whole table file into memory, and yields what is intact. Without a usable index, it finds the
 * blocks by their checksums.
 *
 * Invariants:
 * - A block counts only if its checksum holds and its records fit the manifest and the blocks before it.
 * - Only a file that does not exist counts as missing. One that cannot be opened may be intact.
 */
import { u32At } from '../../../foundation/encoding/byte_views.ts';
import { compareKeys, compareRecords, type StoredRecord } from '../../../foundation/record.ts';
import { type Disk, DiskError, type DiskFile } from '../../disk/disk.ts';
import { MAX_PAYLOAD_BYTES, TRAILER_BYTES } from '../format/block_layout.ts';
import {
  CRC_BYTES,
  type Decoded,
  decodeFilter,
  decodeFooter,
  FOOTER_BYTES,
  STORED_LZ4,
  STORED_PLAIN,
  type TableInfo,
} from '../format/format.ts';
import { decodeIndex, type IndexView } from '../format/index_section.ts';
import type { BlockChecker, BlockRecord } from '../verify_table.ts';

const SECTOR_BYTES = 4096;
const READ_BYTES = 256 * SECTOR_BYTES;
const MAX_RESTARTS = 64;
/** The search for blocks gives up after passing this much in vain. */
const MAX_FUTILE_BYTES = 64 * MAX_PAYLOAD_BYTES;
const CRC_TABLE = Int32Array.from({ length: 256 }, (_, byte) => {
  let crc = byte;
  for (let bit = 0; bit < 8; bit++) crc = (crc >>> 1) ^ (crc & 1 ? 0xedb88320 : 0);
  return crc;
});

/** An unreadable block, or without an index any number of them. */
export interface Hole {
  /** Upper bounds for its records. */
  readonly largestKey: Uint8Array;
  readonly largestRevision: number;
}

const valueIfOk = <T>(decoded: Decoded<T>): T | undefined => (decoded.ok ? decoded.value : undefined);

export class DamagedTable {
  /** The bits of the Bloom filter, if they are intact. */
  readonly filter: Uint8Array | undefined;
  readonly #info: TableInfo;
  readonly #checker: BlockChecker;
  readonly #bytes: Uint8Array;
  readonly #index: IndexView | undefined;

  private constructor(bytes: Uint8Array, info: TableInfo, checker: BlockChecker) {
    this.#info = info;
    this.#checker = checker;
    const footer = valueIfOk(decodeFooter(bytes.subarray(-FOOTER_BYTES), bytes.length));
    const isOtherTable =
      footer && (footer.fileNumber !== info.fileNumber || footer.fileBytes !== info.fileBytes);
    this.#bytes = bytes.subarray(0, isOtherTable ? 0 : footer?.filterOffset);
    if (footer === undefined || isOtherTable) return;
    const { filterOffset, indexOffset, propertiesOffset } = footer;
    this.filter = valueIfOk(decodeFilter(bytes.slice(filterOffset, indexOffset)))?.bits;
    this.#index = valueIfOk(decodeIndex(bytes.subarray(indexOffset, propertiesOffset), filterOffset));
  }

  /** @throws DiskError */
  static async read(disk: Disk, path: string, info: TableInfo, checker: BlockChecker): Promise<DamagedTable> {
    let file: DiskFile;
    try {
      file = await disk.open(path, 'read');
    } catch (error) {
      if (!(error instanceof DiskError && error.code === 'NOT_FOUND')) throw error;
      return new DamagedTable(new Uint8Array(0), info, checker);
    }
    try {
      const bytes = new Uint8Array(file.sizeBytes());
      await readAround(file, bytes, 0, READ_BYTES);
      return new DamagedTable(bytes, info, checker);
    } finally {
      await file.close();
    }
  }

  /** Yields the records of each intact block, and the holes between them. */
  blocks(): Iterable<BlockRecord[] | Hole> {
    return this.#index === undefined ? this.#searchedBlocks() : this.#indexedBlocks(this.#index);
  }

  *#indexedBlocks(index: IndexView): Iterable<BlockRecord[] | Hole> {
    let last: StoredRecord | undefined;
    for (let block = 0; block < index.count; block++) {
      const start = index.offset(block);
      const records = this.#decode(start, start + index.length(block), index.blockCrc(block), last);
      last = records?.at(-1) ?? last;
      yield records ?? { largestKey: index.separator(block), largestRevision: index.largestRevision(block) };
    }
  }

  *#searchedBlocks(): Iterable<BlockRecord[] | Hole> {
    const bytes = this.#bytes;
    let last: StoredRecord | undefined;
    let left = this.#info.recordCount;
    let end = 0;
    for (let at = 0, futileBytes = 0; left > 0 && at < bytes.length && futileBytes < MAX_FUTILE_BYTES;) {
      const maxBytes = Math.min(at === end ? MAX_PAYLOAD_BYTES : possibleBytes(bytes, at), bytes.length - at);
      const found = maxBytes === 0 ? undefined : this.#blockAt(at, maxBytes, last);
      if (found === undefined) {
        futileBytes += maxBytes;
        at++;
        continue;
      }
      if (at > end) yield this.#info;
      yield found.records;
      last = found.records.at(-1);
      left -= found.records.length;
      at = end = found.end;
    }
    if (left > 0) yield this.#info;
  }

  /** A block ends where the checksum of the bytes so far follows them. */
  #blockAt(
    start: number,
    maxBytes: number,
    last: StoredRecord | undefined,
  ): { records: BlockRecord[]; end: number } | undefined {
    const bytes = this.#bytes;
    const limit = Math.min(start + maxBytes, bytes.length - TRAILER_BYTES);
    for (let at = start, crc = -1; at <= limit; at++) {
      const byte = bytes[at]!;
      crc = CRC_TABLE[(crc ^ byte) & 0xff]! ^ (crc >>> 8);
      if (byte > STORED_LZ4 || u32At(bytes, at + 1) !== ~crc >>> 0) continue;
      const end = at + TRAILER_BYTES;
      const records = this.#decode(start, end, ~crc >>> 0, last);
      if (records !== undefined) return { records, end };
    }
    return undefined;
  }

  #decode(
    start: number,
    end: number,
    crc: number,
    last: StoredRecord | undefined,
  ): BlockRecord[] | undefined {
    const records = this.#checker.recordsOf(this.#bytes.subarray(start, end), crc);
    if (records === undefined) return undefined;
    const { smallestKey, largestKey, smallestRevision, largestRevision } = this.#info;
    const first = records[0]!;
    const fits =
      (last === undefined ? compareKeys(smallestKey, first.key) <= 0 : compareRecords(last, first) < 0) &&
      compareKeys(records.at(-1)!.key, largestKey) <= 0 &&
      records.every(({ modRevision }) => modRevision >= smallestRevision && modRevision <= largestRevision);
    return fits ? records : undefined;
  }
}

/** Returns the most bytes that a block at `at` could have, or 0 if no block seems to end before it. */
function possibleBytes(bytes: Uint8Array, at: number): number {
  const trailer = at - TRAILER_BYTES;
  if (trailer < CRC_BYTES || at + CRC_BYTES > bytes.length) return 0;
  if (bytes[trailer] === STORED_LZ4) return u32At(bytes, at) <= MAX_PAYLOAD_BYTES ? u32At(bytes, at) : 0;
  const restarts = u32At(bytes, trailer - 4);
  const firstRestart = trailer - 4 * (restarts + 1);
  if (bytes[trailer] !== STORED_PLAIN || restarts === 0 || restarts > MAX_RESTARTS) return 0;
  return firstRestart > 0 && u32At(bytes, firstRestart) === 0 ? MAX_PAYLOAD_BYTES : 0;
}

/** Fills `target`, except for unreadable sectors, whose blocks then fail their checksums. */
async function readAround(
  file: DiskFile,
  target: Uint8Array,
  offset: number,
  stepBytes: number,
): Promise<void> {
  for (let at = 0; at < target.length; at += stepBytes) {
    const part = target.subarray(at, at + stepBytes);
    try {
      await file.read(part, offset + at);
    } catch (error) {
      if (!(error instanceof DiskError && error.code === 'IO')) throw error;
      if (stepBytes > SECTOR_BYTES) await readAround(file, part, offset + at, SECTOR_BYTES);
    }
  }
}

/** Returns the first item that is not `isEarlier`. REQUIRES: the earlier items come first. */
export function firstNotEarlier<T>(items: readonly T[], isEarlier: (item: T) => boolean): T | undefined {
  let low = 0;
  for (let high = items.length; low < high;) {
    const middle = (low + high) >>> 1;
    if (isEarlier(items[middle]!)) low = middle + 1;
    else high = middle;
  }
  return items[low];
}
