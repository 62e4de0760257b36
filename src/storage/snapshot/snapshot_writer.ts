/**
 * Encodes a snapshot (snapshot_format.ts) from pages of records.
 *
 * Invariants:
 * - The bytes depend only on the records, not on how they are paged.
 * - Memory use is about one page plus PART_BYTES.
 */
import { KvError } from '../../foundation/errors.ts';
import {
  type AppliedState,
  compareKeys,
  type MaybePromise,
  type StoredRecord,
} from '../../foundation/record.ts';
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

/** With the block that completes it, a part usually fits in one chunk of a transfer. */
const PART_BYTES = 420 * 1024;
const BUFFER_BYTES = PART_BYTES + 4 * BLOCK_TARGET_BYTES;

/** Packs records into blocks in a buffer that is reused after each part. */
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

  get hasPart(): boolean {
    return this.#blockStart < 0 && this.#size >= PART_BYTES;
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
 * Yields a snapshot in parts, each valid until the next is requested. `nextRecords` returns pages in record
 * order and an empty page at the end. A page must stay valid until the next is requested.
 * @throws KvError INTERNAL if records are out of order, or any error from `nextRecords`.
 */
export async function* encodeSnapshot(
  applied: AppliedState,
  nextRecords: () => MaybePromise<StoredRecord[]>,
): AsyncGenerator<Uint8Array, void, void> {
  const packer = new BlockPacker();
  const header = encodeHeader(applied);
  let sizeBytes = header.length + FOOTER_BYTES;
  yield header;
  for (let records = await nextRecords(); records.length > 0; records = await nextRecords()) {
    for (const record of records) {
      packer.append(record);
      if (!packer.hasPart) continue;
      sizeBytes += packer.size;
      yield packer.take();
    }
  }
  packer.closeBlock();
  sizeBytes += packer.size;
  if (packer.size > 0) yield packer.take();
  yield encodeFooter({ recordCount: packer.recordCount, sizeBytes, blocksCrc: packer.blocksCrc });
}
