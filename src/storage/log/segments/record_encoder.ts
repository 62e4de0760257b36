/**
 * Encodes entries and control records into the buffers of one vectored write.
 *
 * Large entry data becomes a separate buffer without copying. Small data is copied next to its header, which
 * is cheaper than an extra buffer and CRC call. The next `begin` reuses the scratch memory, so the buffers
 * must be written synchronously.
 */
import type { Entry } from '../../../raft/types.ts';
import { bulkCrc32 } from '../../bulk_checksum.ts';
import { crc32 } from '../../crc32.ts';
import { RECORD_HEADER_BYTES, recordBytes, writeRecordHeader } from './format.ts';

const SCRATCH_BYTES = 256 * 1024;
/** Up to this size, copying the data is cheaper than adding another buffer. */
const COPY_LIMIT_BYTES = 4 * 1024;
const NO_DATA = new Uint8Array(0);

export class RecordEncoder {
  #parts: Uint8Array[] = [];
  readonly #reusedBuffer = new Uint8Array(new ArrayBuffer(SCRATCH_BYTES));
  readonly #reusedView = new DataView(this.#reusedBuffer.buffer);
  #scratch = this.#reusedBuffer;
  #view = this.#reusedView;
  /** The scratch range [start, fill) is filled but not yet added to `parts`. */
  #start = 0;
  #fill = 0;
  #seed = 0;
  #synced = 0;
  /** The start of the scratch buffer, as a whole write. Records of equal sizes then allocate nothing. */
  readonly #single: [Uint8Array] = [NO_DATA];

  /** Starts a new write. `seed` is the segment's CRC seed, and `synced` is the durable log position. */
  begin(seed: number, synced: number): void {
    if (this.#parts.length > 0) this.#parts = [];
    this.#scratch = this.#reusedBuffer;
    this.#view = this.#reusedView;
    this.#start = 0;
    this.#fill = 0;
    this.#seed = seed;
    this.#synced = synced;
  }

  entry(entry: Entry): void {
    this.record(1 + entry.kind, entry.index, entry.term, entry.data);
  }

  record(kind: number, index: number, term: number, data: Uint8Array = NO_DATA): void {
    const length = data.length;
    const copied = length <= COPY_LIMIT_BYTES;
    const size = recordBytes(length);
    this.#reserve(copied ? size : RECORD_HEADER_BYTES + 8);
    const at = this.#fill;
    const scratch = this.#scratch;
    writeRecordHeader(this.#view, at, length, kind, index, term, this.#synced);
    if (copied) {
      scratch.set(data, at + RECORD_HEADER_BYTES);
      const end = at + size;
      for (let pad = at + RECORD_HEADER_BYTES + length; pad < end; pad++) scratch[pad] = 0;
      this.#view.setUint32(at, crc32(this.#slice(at, end), this.#seed), true);
      this.#fill = end;
      return;
    }
    const headerEnd = at + RECORD_HEADER_BYTES;
    const padding = size - RECORD_HEADER_BYTES - length;
    scratch.fill(0, headerEnd, headerEnd + padding);
    let crc = bulkCrc32(data, crc32(scratch.subarray(at, headerEnd), this.#seed));
    if (padding > 0) crc = crc32(scratch.subarray(headerEnd, headerEnd + padding), crc);
    this.#view.setUint32(at, crc, true);
    this.#parts.push(scratch.subarray(this.#start, headerEnd), data);
    this.#start = headerEnd;
    this.#fill = headerEnd + padding;
  }

  /** The buffers to write, in order. */
  finish(): readonly Uint8Array[] {
    if (this.#parts.length === 0) return this.#firstBytes(this.#fill);
    if (this.#fill > this.#start) this.#parts.push(this.#scratch.subarray(this.#start, this.#fill));
    this.#start = this.#fill;
    return this.#parts;
  }

  #slice(start: number, end: number): Uint8Array {
    if (start !== 0 || this.#scratch !== this.#reusedBuffer) return this.#scratch.subarray(start, end);
    return this.#firstBytes(end)[0];
  }

  #firstBytes(length: number): readonly [Uint8Array] {
    if (this.#single[0].length !== length) this.#single[0] = this.#reusedBuffer.subarray(0, length);
    return this.#single;
  }

  #reserve(bytes: number): void {
    if (this.#fill + bytes <= this.#scratch.length) return;
    if (this.#fill > this.#start) this.#parts.push(this.#scratch.subarray(this.#start, this.#fill));
    this.#scratch = new Uint8Array(new ArrayBuffer(SCRATCH_BYTES));
    this.#view = new DataView(this.#scratch.buffer);
    this.#start = 0;
    this.#fill = 0;
  }
}
