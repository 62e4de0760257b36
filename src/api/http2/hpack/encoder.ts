/**
 * The HPACK encoder (RFC 7541), one per connection.
 *
 * It writes literals without Huffman coding. Only the two fields that nearly every response has enter the
 * dynamic table; after first use they take one byte each. The dynamic table is disabled if the client changes
 * SETTINGS_HEADER_TABLE_SIZE.
 *
 * REQUIRES: names are lower case, and values are Latin-1 without line breaks.
 */
import type { ByteOutput } from '../byte_output.ts';
import { INDEX_STATUS_200, STATIC_ENTRIES, STATIC_NAMES, STATIC_VALUES } from './static_table.ts';

const DEFAULT_TABLE_BYTES = 4096;

const CONTENT_TYPE = ['content-type', 'application/grpc'] as const;
const STATUS_OK = ['grpc-status', '0'] as const;
type FrequentField = typeof CONTENT_TYPE | typeof STATUS_OK;

const staticNames = new Map<string, number>();
const staticFields = new Map<string, number>();
for (let index = STATIC_ENTRIES; index > 0; index--) {
  staticNames.set(STATIC_NAMES[index]!, index);
  staticFields.set(`${STATIC_NAMES[index]}\n${STATIC_VALUES[index]}`, index);
}

export class HeaderEncoder {
  /** The entries in the peer's dynamic table, oldest first. */
  #dynamicTable: FrequentField[] = [];
  #useDynamicTable = true;
  #sizeUpdatePending = false;

  /** Applies the peer's SETTINGS_HEADER_TABLE_SIZE. */
  setTableSize(bytes: number): void {
    if (bytes === DEFAULT_TABLE_BYTES || !this.#useDynamicTable) return;
    this.#useDynamicTable = false;
    this.#dynamicTable = [];
    // Regardless of the new size, the next block sets the table size to 0 for good (section 4.2).
    this.#sizeUpdatePending = true;
  }

  /** Writes the headers of a gRPC response: `:status 200` and the content type. */
  grpcHeaders(out: ByteOutput): void {
    this.#begin(out);
    out.u8(0x80 | INDEX_STATUS_200);
    this.#writeIndexed(out, CONTENT_TYPE);
  }

  /** Writes the trailers of a successful gRPC call. */
  grpcOk(out: ByteOutput): void {
    this.#begin(out);
    this.#writeIndexed(out, STATUS_OK);
  }

  /**
   * Writes a header block from alternating names and values. A `status` of 0 omits `:status`, for trailers.
   */
  block(out: ByteOutput, status: number, fields: readonly string[]): void {
    this.#begin(out);
    if (status !== 0) {
      const index = staticFields.get(`:status\n${status}`);
      if (index !== undefined) out.u8(0x80 | index);
      else writeLiteral(out, INDEX_STATUS_200, ':status', String(status));
    }
    for (let i = 0; i + 1 < fields.length; i += 2) {
      const name = fields[i]!;
      writeLiteral(out, staticNames.get(name) ?? 0, name, fields[i + 1]!);
    }
  }

  #begin(out: ByteOutput): void {
    if (!this.#sizeUpdatePending) return;
    this.#sizeUpdatePending = false;
    out.u8(0x20);
  }

  #writeIndexed(out: ByteOutput, field: FrequentField): void {
    const position = this.#dynamicTable.indexOf(field);
    if (position >= 0) {
      out.u8(0x80 | (STATIC_ENTRIES + this.#dynamicTable.length - position));
      return;
    }
    const [name, value] = field;
    const index = staticNames.get(name) ?? 0;
    if (!this.#useDynamicTable) {
      writeLiteral(out, index, name, value);
      return;
    }
    this.#dynamicTable.push(field);
    writeInteger(out, 0x40, 6, index);
    if (index === 0) writeString(out, name);
    writeString(out, value);
  }
}

function writeLiteral(out: ByteOutput, index: number, name: string, value: string): void {
  writeInteger(out, 0, 4, index);
  if (index === 0) writeString(out, name);
  writeString(out, value);
}

function writeString(out: ByteOutput, text: string): void {
  writeInteger(out, 0, 7, text.length);
  out.latin1(text);
}

/**
 * Writes an integer with a prefix of `bits` bits. `first` supplies the first byte's high bits (section 5.1).
 */
function writeInteger(out: ByteOutput, first: number, bits: number, value: number): void {
  const mask = (1 << bits) - 1;
  if (value < mask) {
    out.u8(first | value);
    return;
  }
  out.u8(first | mask);
  out.varint(value - mask);
}
