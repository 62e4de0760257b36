/**
 * The HPACK decoder (RFC 7541). Each connection has its own, because the dynamic table is shared with the
 * peer.
 *
 *     field := 1 index:7                      indexed name and value
 *            | 01 index:6 [name] value        literal, added to the dynamic table
 *            | 0000 index:4 [name] value      literal, not added
 *            | 0001 index:4 [name] value      literal, not added
 *            | 001 size:5                     table size update, only at the start of a block
 *     string := huffman:1 length:7 bytes
 *
 * An integer whose prefix bits are all ones continues in the following bytes. Strings are decoded as Latin-1.
 *
 * Invariants:
 * - The dynamic table never exceeds `maxTableBytes`, our SETTINGS_HEADER_TABLE_SIZE.
 * - A header list over `maxListBytes` is discarded, but still decoded fully to keep the table in sync.
 */
import { Http2Error, REASON } from '../http2_error.ts';
import { decodeHuffman, maxDecodedBytes } from './huffman.ts';
import { STATIC_ENTRIES, STATIC_NAMES, STATIC_VALUES } from './static_table.ts';

/** Size overhead of each table entry (section 4.1). */
const ENTRY_OVERHEAD = 32;
/** Larger integers are rejected, because no valid index or length needs them. */
const MAX_NUMBER = 2 ** 28;
const NO_BYTES = Buffer.alloc(0);

export interface HeaderDecoderLimits {
  readonly maxTableBytes: number;
  readonly maxListBytes: number;
}

/** Alternating header names and values. */
export type HeaderList = readonly string[];

export class HeaderDecoder {
  readonly #limits: HeaderDecoderLimits;
  /**
   * The dynamic table as alternating names and values, oldest first. The leading `#first` entries are evicted
   * but not yet removed.
   */
  #entries: string[] = [];
  #first = 0;
  #tableBytes = 0;
  #tableLimit: number;
  #bytes: Uint8Array = NO_BYTES;
  #at = 0;
  #end = 0;
  #scratch = Buffer.alloc(256);

  constructor(limits: HeaderDecoderLimits) {
    this.#limits = limits;
    this.#tableLimit = limits.maxTableBytes;
  }

  /** The size of the dynamic table, including the per-entry overhead. */
  get tableBytes(): number {
    return this.#tableBytes;
  }

  /**
   * Decodes a complete header block. Returns undefined if the list exceeds `maxListBytes`.
   * @throws Http2Error COMPRESSION_ERROR, which is fatal for the connection because the tables are out of
   * sync
   */
  decode(block: Uint8Array): HeaderList | undefined {
    this.#bytes = block;
    this.#at = 0;
    this.#end = block.length;
    const list: string[] = [];
    let listBytes = 0;
    let fields = 0;
    while (this.#at < this.#end) {
      const first = block[this.#at]!;
      if ((first & 0xe0) === 0x20) {
        if (fields > 0) throw compressionError('a table size that does not begin its block');
        this.#resize(this.#readInteger(5));
        continue;
      }
      fields++;
      let name: string;
      let value: string;
      if (first >= 0x80) {
        const index = this.#readInteger(7);
        name = this.#nameAt(index);
        value = this.#valueAt(index);
      } else {
        const added = first >= 0x40;
        const index = this.#readInteger(added ? 6 : 4);
        name = index === 0 ? this.#readString() : this.#nameAt(index);
        value = this.#readString();
        if (added) this.#add(name, value);
      }
      listBytes += name.length + value.length + ENTRY_OVERHEAD;
      if (listBytes <= this.#limits.maxListBytes) list.push(name, value);
    }
    this.#bytes = NO_BYTES;
    return listBytes <= this.#limits.maxListBytes ? list : undefined;
  }

  #nameAt(index: number): string {
    if (index > STATIC_ENTRIES) return this.#entries[this.#slot(index)]!;
    if (index === 0) throw compressionError('index 0');
    return STATIC_NAMES[index]!;
  }

  #valueAt(index: number): string {
    return index > STATIC_ENTRIES ? this.#entries[this.#slot(index) + 1]! : STATIC_VALUES[index]!;
  }

  /** Maps an HPACK index to the name's position in `#entries`. The newest entry has the lowest index. */
  #slot(index: number): number {
    const slot = this.#entries.length - 2 * (index - STATIC_ENTRIES);
    if (slot < 2 * this.#first) throw compressionError(`index ${index} of an entry that is not there`);
    return slot;
  }

  #add(name: string, value: string): void {
    const size = name.length + value.length + ENTRY_OVERHEAD;
    this.#evictTo(this.#tableLimit - size);
    // An entry larger than the table empties it, and is not added.
    if (size > this.#tableLimit) return;
    this.#entries.push(name, value);
    this.#tableBytes += size;
  }

  #resize(limit: number): void {
    if (limit > this.#limits.maxTableBytes) throw compressionError(`a table of ${limit} bytes`);
    this.#tableLimit = limit;
    this.#evictTo(limit);
  }

  #evictTo(bytes: number): void {
    const entries = this.#entries;
    while (this.#tableBytes > bytes && 2 * this.#first < entries.length) {
      const at = 2 * this.#first++;
      this.#tableBytes -= entries[at]!.length + entries[at + 1]!.length + ENTRY_OVERHEAD;
    }
    // Compact the array only occasionally, to amortize the copy.
    if (4 * this.#first > entries.length) {
      this.#entries = entries.slice(2 * this.#first);
      this.#first = 0;
    }
  }

  /** Reads an integer with a prefix of `bits` bits (section 5.1). */
  #readInteger(bits: number): number {
    const mask = (1 << bits) - 1;
    let value = this.#readByte() & mask;
    if (value < mask) return value;
    for (let scale = 1; ; scale *= 128) {
      const byte = this.#readByte();
      value += (byte & 127) * scale;
      if (value > MAX_NUMBER || scale > MAX_NUMBER) throw compressionError('a number that is too large');
      if (byte < 128) return value;
    }
  }

  #readString(): string {
    if (this.#at >= this.#end) throw compressionError('a block that is cut off');
    const huffman = this.#bytes[this.#at]! >= 128;
    const length = this.#readInteger(7);
    const start = this.#at;
    if (length > this.#end - start) throw compressionError('a block that is cut off');
    this.#at = start + length;
    if (!huffman) return latin1(this.#bytes, start, this.#at);
    const maxLength = maxDecodedBytes(length);
    if (this.#scratch.length < maxLength) this.#scratch = Buffer.alloc(maxLength);
    return this.#scratch.latin1Slice(0, decodeHuffman(this.#bytes, start, this.#at, this.#scratch));
  }

  #readByte(): number {
    if (this.#at >= this.#end) throw compressionError('a block that is cut off');
    return this.#bytes[this.#at++]!;
  }
}

function latin1(bytes: Uint8Array, start: number, end: number): string {
  return Buffer.from(bytes.buffer, bytes.byteOffset + start, end - start).latin1Slice();
}

function compressionError(what: string): Http2Error {
  return new Http2Error(REASON.COMPRESSION_ERROR, `header block: ${what}`);
}

declare global {
  /** Node's internal decoder, which skips argument handling. It has no typings but exists since Node 0.x. */
  interface Buffer {
    latin1Slice(start?: number, end?: number): string;
  }
}
