/**
 * Reads a snapshot file (snapshot_format.ts), holding one block in memory at a time.
 *
 * Returned data has passed the checksum, count, length and record order checks. The file is known to be
 * complete only after the footer is read.
 */
import { corruptFile, KvError } from '../../foundation/errors.ts';
import { type AppliedState, compareKeys, type StoredRecord } from '../../foundation/record.ts';
import type { Disk, DiskFile } from '../disk/disk.ts';
import { newerFormatError } from '../newer_format.ts';
import {
  BLOCK_HEADER_BYTES,
  blockCrc,
  CRC_BYTES,
  decodeBlockHeader,
  decodeFooter,
  decodeHeader,
  decodeStateLength,
  extendBlocksCrc,
  FOOTER_BYTES,
  HEADER_FIXED_BYTES,
  MAX_PAYLOAD_BYTES,
  MAX_STATE_BYTES,
  newerVersion,
  RecordReader,
  VERSION,
} from './snapshot_format.ts';

/** The file operations needed to read a snapshot. */
export type SnapshotFile = Pick<DiskFile, 'path' | 'read' | 'sizeBytes' | 'close'>;

interface FileProblem {
  readonly file: string;
  readonly offset: number;
  readonly problem: string;
}

export class SnapshotReader {
  readonly applied: AppliedState;
  readonly sizeBytes: number;
  /** Number of records returned so far. */
  recordCount = 0;
  readonly #file: SnapshotFile;
  #offset: number;
  #blocksCrc = 0;
  #lastKey: Uint8Array = new Uint8Array(0);
  #lastRevision = Number.POSITIVE_INFINITY;

  private constructor(file: SnapshotFile, sizeBytes: number, applied: AppliedState, firstBlock: number) {
    this.#file = file;
    this.applied = applied;
    this.sizeBytes = sizeBytes;
    this.#offset = firstBlock;
  }

  /**
   * Reads and validates the header, and takes ownership of the file. `sizeBytes` is the snapshot's size,
   * excluding any trailing data in the file.
   */
  static async start(file: SnapshotFile, sizeBytes: number = file.sizeBytes()): Promise<SnapshotReader> {
    const headerBytes = await headerLength(file, sizeBytes);
    const header = decodeHeader(await readBytes(file, 0, headerBytes));
    if (!header.ok) throw corruptFile(file.path, 0, header.problem);
    return new SnapshotReader(file, sizeBytes, header.value, headerBytes);
  }

  /**
   * Returns the next validated block, whose bytes the caller owns. After the last block, validates the footer
   * and returns undefined.
   * @throws KvError CORRUPT with `file` and `offset`; DiskError
   */
  async nextBlock(): Promise<{ payload: Uint8Array; recordCount: number } | undefined> {
    const at = this.#offset;
    const header = await readBytes(this.#file, at, BLOCK_HEADER_BYTES);
    if (header.length < BLOCK_HEADER_BYTES)
      throw this.#corrupt(at, 'truncated snapshot: the footer is missing');
    const { payloadLength, recordCount, crc } = decodeBlockHeader(header);
    if (payloadLength === 0) {
      await this.#checkFooter(at);
      return undefined;
    }
    const blockBytes = BLOCK_HEADER_BYTES + payloadLength;
    if (payloadLength > MAX_PAYLOAD_BYTES || at + blockBytes + FOOTER_BYTES > this.sizeBytes)
      throw this.#corrupt(at, 'the block length exceeds the file size or the limit');
    const block = await readBytes(this.#file, at, blockBytes);
    if (block.length < blockBytes || blockCrc(block) !== crc)
      throw this.#corrupt(at, 'block checksum mismatch');
    this.#blocksCrc = extendBlocksCrc(this.#blocksCrc, crc);
    const payload = block.subarray(BLOCK_HEADER_BYTES);
    this.#checkRecords(payload, recordCount, at);
    this.#offset = at + blockBytes;
    this.recordCount += recordCount;
    return { payload, recordCount };
  }

  /**
   * Yields the records block by block, then closes the file. Records are views into buffers that are never
   * reused.
   */
  async *records(): AsyncGenerator<StoredRecord[], void, void> {
    try {
      for (let block = await this.nextBlock(); block !== undefined; block = await this.nextBlock()) {
        const reader = new RecordReader(block.payload);
        const records: StoredRecord[] = [];
        for (let at = 0; at < block.payload.length; at = reader.end) {
          reader.read(at);
          records.push(reader.record());
        }
        yield records;
      }
    } finally {
      await this.close();
    }
  }

  close(): Promise<void> {
    return this.#file.close();
  }

  #checkRecords(payload: Uint8Array, recordCount: number, blockAt: number): void {
    const reader = new RecordReader(payload);
    let count = 0;
    for (let at = 0; at < payload.length; at = reader.end) {
      try {
        reader.read(at);
      } catch (error) {
        if (!(error instanceof RangeError)) throw error;
        throw this.#corrupt(blockAt + BLOCK_HEADER_BYTES + at, error.message);
      }
      const key = payload.subarray(reader.keyStart, reader.keyStart + reader.keyLength);
      const isFirst = this.recordCount === 0 && count === 0;
      const order = isFirst ? -1 : compareKeys(this.#lastKey, key);
      if (order > 0 || (order === 0 && reader.modRevision >= this.#lastRevision))
        throw this.#corrupt(blockAt + BLOCK_HEADER_BYTES + at, 'records are out of order');
      this.#lastKey = key;
      this.#lastRevision = reader.modRevision;
      count++;
    }
    if (count !== recordCount)
      throw this.#corrupt(
        blockAt,
        `record count mismatch: the block has ${count} records, its header says ${recordCount}`,
      );
  }

  async #checkFooter(at: number): Promise<void> {
    const footer = decodeFooter(await readBytes(this.#file, at, FOOTER_BYTES));
    if (!footer.ok) throw this.#corrupt(at, footer.problem);
    const { recordCount, sizeBytes, blocksCrc } = footer.value;
    if (sizeBytes !== this.sizeBytes || at + FOOTER_BYTES !== this.sizeBytes)
      throw this.#corrupt(at, `file size mismatch: ${this.sizeBytes} bytes, the footer says ${sizeBytes}`);
    if (recordCount !== this.recordCount || blocksCrc !== this.#blocksCrc)
      throw this.#corrupt(at, 'the record count or checksum in the footer does not match the blocks');
  }

  #corrupt(offset: number, problem: string): KvError {
    return corruptFile(this.#file.path, offset, problem);
  }
}

/**
 * Returns the header length of a snapshot whose total size is `sizeBytes`.
 * @throws KvError CORRUPT, UNSUPPORTED_VERSION
 */
export async function headerLength(file: SnapshotFile, sizeBytes: number): Promise<number> {
  const fixed = await readBytes(file, 0, HEADER_FIXED_BYTES);
  const stateLength = decodeStateLength(fixed, sizeBytes);
  if (stateLength.ok) return HEADER_FIXED_BYTES + stateLength.value + CRC_BYTES;
  const newer = newerVersion(await readUnknownHeader(file, fixed));
  if (newer !== undefined) throw newerFormatError(file.path, 8, newer, VERSION);
  throw corruptFile(file.path, 0, stateLength.problem);
}

/**
 * Reads the header of an unknown format version, assuming the current layout. Returns only the fixed part if
 * the length is implausible.
 */
async function readUnknownHeader(file: SnapshotFile, fixed: Uint8Array): Promise<Uint8Array> {
  if (fixed.length < HEADER_FIXED_BYTES) return fixed;
  const stateLength = new DataView(fixed.buffer, fixed.byteOffset).getUint32(12, true);
  const length = HEADER_FIXED_BYTES + stateLength + CRC_BYTES;
  return stateLength <= MAX_STATE_BYTES && length <= file.sizeBytes() ? readBytes(file, 0, length) : fixed;
}

/**
 * Opens a snapshot file and validates its header. Blocks are validated as they are read.
 * @throws KvError CORRUPT, UNSUPPORTED_VERSION; DiskError
 */
export async function openSnapshot(disk: Disk, path: string): Promise<SnapshotReader> {
  const file = await disk.open(path, 'read');
  try {
    return await SnapshotReader.start(file);
  } catch (error) {
    await file.close();
    throw error;
  }
}

/** Verifies a whole snapshot file for the offline checker. Returns the first problem, or an empty list. */
export async function verifySnapshot(disk: Disk, path: string): Promise<FileProblem[]> {
  let reader: SnapshotReader | undefined;
  try {
    reader = await openSnapshot(disk, path);
    await verifyBlocks(reader);
    return [];
  } catch (error) {
    if (!(error instanceof KvError) || error.code !== 'CORRUPT') throw error;
    const { offset, problem } = error.details;
    return [{ file: path, offset: Number(offset), problem: String(problem) }];
  } finally {
    await reader?.close();
  }
}

/**
 * Reads and validates all remaining blocks.
 * @throws KvError CORRUPT; DiskError
 */
export async function verifyBlocks(reader: SnapshotReader): Promise<void> {
  while ((await reader.nextBlock()) !== undefined);
}

/** Reads a range of a file. The result is shorter if the file ends first. */
export async function readBytes(
  file: Pick<DiskFile, 'read'>,
  offset: number,
  length: number,
): Promise<Uint8Array> {
  const bytes = new Uint8Array(length);
  return bytes.subarray(0, await file.read(bytes, offset));
}
