/**
 * Writes a snapshot file (snapshot_format.ts) from pages of records.
 *
 * Invariants:
 * - On success the file's content is durable. The caller must sync the directory.
 * - Memory use is about one page plus WRITE_BYTES.
 * - On failure the partial file is removed.
 */
import { isError, KvError } from '../../foundation/errors.ts';
import {
  type AppliedState,
  compareKeys,
  type MaybePromise,
  type StoredRecord,
} from '../../foundation/record.ts';
import { type Disk, type DiskFile, SYNC_STEP_BYTES } from '../disk/disk.ts';
import {
  BLOCK_HEADER_BYTES,
  BLOCK_TARGET_BYTES,
  encodeFooter,
  encodeHeader,
  encodeRecord,
  extendBlocksCrc,
  FOOTER_BYTES,
  recordSizeBound,
  sealBlock,
} from './snapshot_format.ts';

const WRITE_BYTES = 512 * 1024;
const BUFFER_BYTES = WRITE_BYTES + 4 * BLOCK_TARGET_BYTES;

/** Packs records into blocks in a buffer that is reused after each write. */
class BlockPacker {
  #buffer = new Uint8Array(BUFFER_BYTES);
  #size = 0;
  #blockStart = -1;
  #blockRecords = 0;
  recordCount = 0;
  blocksCrc = 0;
  #lastKey: Uint8Array = new Uint8Array(0);
  #lastRevision = Number.POSITIVE_INFINITY;

  get size(): number {
    return this.#size;
  }

  append(record: StoredRecord): void {
    this.#checkOrder(record);
    this.#reserve(BLOCK_HEADER_BYTES + recordSizeBound(record));
    if (this.#blockStart < 0) {
      this.#blockStart = this.#size;
      this.#size += BLOCK_HEADER_BYTES;
    }
    this.#size = encodeRecord(this.#buffer, this.#size, record);
    this.#blockRecords++;
    this.recordCount++;
    if (this.#size - this.#blockStart - BLOCK_HEADER_BYTES >= BLOCK_TARGET_BYTES) this.closeBlock();
  }

  closeBlock(): void {
    if (this.#blockStart < 0) return;
    const crc = sealBlock(this.#buffer.subarray(this.#blockStart, this.#size), this.#blockRecords);
    this.blocksCrc = extendBlocksCrc(this.blocksCrc, crc);
    this.#blockStart = -1;
    this.#blockRecords = 0;
  }

  /**
   * Returns a view of the packed blocks, valid until the next `append`.
   * REQUIRES: no block is open.
   */
  take(): Uint8Array {
    const bytes = this.#buffer.subarray(0, this.#size);
    this.#size = 0;
    if (this.#buffer.length > BUFFER_BYTES) this.#buffer = new Uint8Array(BUFFER_BYTES);
    return bytes;
  }

  #reserve(sizeBytes: number): void {
    if (this.#size + sizeBytes <= this.#buffer.length) return;
    const larger = new Uint8Array(Math.max(this.#buffer.length * 2, this.#size + sizeBytes));
    larger.set(this.#buffer.subarray(0, this.#size));
    this.#buffer = larger;
  }

  #checkOrder(record: StoredRecord): void {
    const order = this.recordCount === 0 ? -1 : compareKeys(this.#lastKey, record.key);
    if (order > 0 || (order === 0 && record.modRevision >= this.#lastRevision))
      throw new KvError('INTERNAL', 'cannot write the snapshot: records are out of order');
    if (order !== 0) this.#lastKey = new Uint8Array(record.key);
    this.#lastRevision = record.modRevision;
  }
}

/**
 * Writes a snapshot to `path`, which must not exist. `nextRecords` returns pages in record order and an empty
 * page at the end. Each page is consumed synchronously, so records may be views.
 * @returns The file size in bytes.
 * @throws DiskError, KvError INTERNAL if records are out of order, or any error from `nextRecords`.
 */
export async function writeSnapshot(
  disk: Disk,
  path: string,
  applied: AppliedState,
  nextRecords: () => MaybePromise<StoredRecord[]>,
): Promise<number> {
  const file = await disk.open(path, 'create');
  let sizeBytes: number;
  try {
    sizeBytes = await writeTo(file, applied, nextRecords);
  } catch (error) {
    await removePartialFile(disk, file, error);
    throw error;
  }
  await file.close();
  return sizeBytes;
}

/** Whether a write of `sizeBytes` that ended at `endOffset` has completed a step. */
export function endsSyncStep(endOffset: number, sizeBytes: number): boolean {
  return endOffset % SYNC_STEP_BYTES < sizeBytes;
}

async function writeTo(
  file: DiskFile,
  applied: AppliedState,
  nextRecords: () => MaybePromise<StoredRecord[]>,
): Promise<number> {
  const packer = new BlockPacker();
  const header = encodeHeader(applied);
  await file.write([header], 0);
  let offset = header.length;
  for (;;) {
    const records = await nextRecords();
    for (const record of records) packer.append(record);
    if (records.length > 0 && packer.size < WRITE_BYTES) continue;
    packer.closeBlock();
    const bytes = packer.take();
    if (bytes.length > 0) await file.write([bytes], offset);
    offset += bytes.length;
    if (records.length === 0) break;
    if (endsSyncStep(offset, bytes.length)) await file.sync();
  }
  const sizeBytes = offset + FOOTER_BYTES;
  const footer = encodeFooter({ recordCount: packer.recordCount, sizeBytes, blocksCrc: packer.blocksCrc });
  await file.write([footer], offset);
  await file.sync();
  return sizeBytes;
}

/**
 * Closes and removes a partial file. A cleanup error is attached to the original error instead of replacing
 * it.
 */
async function removePartialFile(disk: Disk, file: DiskFile, cause: unknown): Promise<void> {
  try {
    await file.close();
    await disk.remove(file.path);
  } catch (error) {
    if (isError(cause) && cause.cause === undefined) cause.cause = error;
  }
}
