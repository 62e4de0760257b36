/**
 * HPACK, the header compression of HTTP/2 (RFC 7541): the static table, the Huffman code, a decoder and an
 * encoder.
 */

import { lazy } from '../../foundation/lazy.ts';
import type { ByteOutput } from './byte_output.ts';
import { Http2Error, REASON } from './frames.ts';

// biome-ignore format: one entry a row
const ENTRIES: readonly (readonly [name: string, value: string])[] = [
  [':authority', ''],
  [':method', 'GET'],
  [':method', 'POST'],
  [':path', '/'],
  [':path', '/index.html'],
  [':scheme', 'http'],
  [':scheme', 'https'],
  [':status', '200'],
  [':status', '204'],
  [':status', '206'],
  [':status', '304'],
  [':status', '400'],
  [':status', '404'],
  [':status', '500'],
  ['accept-charset', ''],
  ['accept-encoding', 'gzip, deflate'],
  ['accept-language', ''],
  ['accept-ranges', ''],
  ['accept', ''],
  ['access-control-allow-origin', ''],
  ['age', ''],
  ['allow', ''],
  ['authorization', ''],
  ['cache-control', ''],
  ['content-disposition', ''],
  ['content-encoding', ''],
  ['content-language', ''],
  ['content-length', ''],
  ['content-location', ''],
  ['content-range', ''],
  ['content-type', ''],
  ['cookie', ''],
  ['date', ''],
  ['etag', ''],
  ['expect', ''],
  ['expires', ''],
  ['from', ''],
  ['host', ''],
  ['if-match', ''],
  ['if-modified-since', ''],
  ['if-none-match', ''],
  ['if-range', ''],
  ['if-unmodified-since', ''],
  ['last-modified', ''],
  ['link', ''],
  ['location', ''],
  ['max-forwards', ''],
  ['proxy-authenticate', ''],
  ['proxy-authorization', ''],
  ['range', ''],
  ['referer', ''],
  ['refresh', ''],
  ['retry-after', ''],
  ['server', ''],
  ['set-cookie', ''],
  ['strict-transport-security', ''],
  ['transfer-encoding', ''],
  ['user-agent', ''],
  ['vary', ''],
  ['via', ''],
  ['www-authenticate', ''],
];

/**
 * The static table of HPACK (RFC 7541, appendix A): names and values by index from 1.
 *
 * Number of static entries. Dynamic table indexes start after them.
 */
const STATIC_ENTRIES: number = ENTRIES.length;

/** Indexed by HPACK index. Index 0 is unused. */
const STATIC_NAMES: readonly string[] = ['', ...ENTRIES.map(([name]) => name)];
const STATIC_VALUES: readonly string[] = ['', ...ENTRIES.map(([, value]) => value)];

const INDEX_STATUS_200 = 8;

const END_OF_STRING = 256;

// biome-ignore format: sixteen a row, as the appendix has them
const CODE_LENGTHS = [
  13, 23, 28, 28, 28, 28, 28, 28, 28, 24, 30, 28, 28, 30, 28, 28,
  28, 28, 28, 28, 28, 28, 30, 28, 28, 28, 28, 28, 28, 28, 28, 28,
  6, 10, 10, 12, 13, 6, 8, 11, 10, 10, 8, 11, 8, 6, 6, 6,
  5, 5, 5, 6, 6, 6, 6, 6, 6, 6, 7, 8, 15, 6, 12, 10,
  13, 6, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7,
  7, 7, 7, 7, 7, 7, 7, 7, 8, 7, 8, 13, 19, 13, 14, 6,
  15, 5, 6, 5, 6, 5, 6, 6, 6, 5, 7, 7, 6, 6, 6, 5,
  6, 7, 6, 5, 5, 6, 7, 7, 7, 7, 7, 15, 11, 14, 13, 28,
  20, 22, 20, 20, 22, 22, 22, 23, 22, 23, 23, 23, 23, 23, 24, 23,
  24, 24, 22, 23, 24, 23, 23, 23, 23, 21, 22, 23, 22, 23, 23, 24,
  22, 21, 20, 22, 22, 23, 23, 21, 23, 22, 22, 24, 21, 22, 23, 23,
  21, 21, 22, 21, 23, 22, 23, 23, 20, 22, 22, 22, 23, 22, 22, 23,
  26, 26, 20, 19, 22, 23, 22, 25, 26, 26, 26, 27, 27, 26, 24, 25,
  19, 21, 26, 27, 27, 26, 27, 24, 21, 21, 26, 26, 28, 27, 27, 27,
  20, 24, 20, 21, 22, 21, 21, 23, 22, 22, 25, 25, 24, 24, 26, 23,
  26, 27, 26, 26, 27, 27, 27, 27, 27, 28, 27, 27, 27, 27, 27, 26,
  30,
];
const LONGEST_CODE = 30;

/**
 * Transition tables, indexed by state * 16 + nibble: the next state and the emitted symbol (or NO_SYMBOL).
 */
interface Machine {
  readonly next: Uint16Array;
  readonly symbol: Int16Array;
  /** 1 for the accepting states: fewer than eight bits into a code, all of them ones. */
  readonly mayEnd: Uint8Array;
}

const NO_SYMBOL = -1;
const FAILED = 0xffff;
const machine = lazy(buildMachine);

/**
 * Builds the code tree with two slots per inner node. A slot holds an inner node's number (from 1), or
 * -(symbol + 1) for a leaf.
 */
function buildTree(): number[] {
  const tree = [0, 0];
  let code = 0;
  for (let length = 1; length <= LONGEST_CODE; length++) {
    for (let symbol = 0; symbol <= END_OF_STRING; symbol++) {
      if (CODE_LENGTHS[symbol] !== length) continue;
      let node = 0;
      for (let bit = length - 1; bit > 0; bit--) {
        const slot = node * 2 + ((code >>> bit) & 1);
        if (tree[slot] === 0) {
          tree[slot] = tree.length / 2;
          tree.push(0, 0);
        }
        node = tree[slot]!;
      }
      tree[node * 2 + (code & 1)] = -(symbol + 1);
      code++;
    }
    code *= 2;
  }
  return tree;
}

function buildMachine(): Machine {
  const tree = buildTree();
  const states = tree.length / 2;
  const next = new Uint16Array(states * 16);
  const symbol = new Int16Array(states * 16).fill(NO_SYMBOL);
  const mayEnd = new Uint8Array(states);
  for (let state = 0; state < states; state++) {
    for (let nibble = 0; nibble < 16; nibble++) {
      const step = state * 16 + nibble;
      let node = state;
      for (let bit = 3; bit >= 0 && node !== FAILED; bit--) {
        const child = tree[node * 2 + ((nibble >>> bit) & 1)]!;
        if (child >= 0) node = child;
        else if (child === -(END_OF_STRING + 1)) node = FAILED;
        else {
          symbol[step] = -child - 1;
          node = 0;
        }
      }
      next[step] = node;
    }
  }
  // Valid padding is a prefix of the end-of-string code, which is all ones.
  for (let node = 0, bits = 0; bits < 8; bits++) {
    mayEnd[node] = 1;
    node = tree[node * 2 + 1]!;
  }
  return { next, symbol, mayEnd };
}

/** Returns an upper bound on the decoded size. Every code has at least five bits. */
export function maxDecodedBytes(encodedBytes: number): number {
  return Math.floor((encodedBytes * 8) / 5);
}

/**
 * Decodes HPACK's Huffman code (RFC 7541, appendix B). The server never Huffman-encodes its output.
 *
 * The code is canonical, so the code lengths define it: codes of equal length are consecutive, in symbol
 * order. The decoder is a state machine that consumes four bits per step. Every code has at least five bits,
 * so a step emits at most one symbol.
 *
 * Padding must be fewer than eight bits, all ones. An end-of-string symbol inside a string is an error.
 *
 * Decodes bytes[start, end) into `target` and returns the decoded length.
 * REQUIRES: `target` holds at least `maxDecodedBytes` bytes.
 * @throws Http2Error COMPRESSION_ERROR
 */
export function decodeHuffman(bytes: Uint8Array, start: number, end: number, target: Uint8Array): number {
  const { next, symbol, mayEnd } = machine();
  let state = 0;
  let written = 0;
  for (let at = start; at < end; at++) {
    const byte = bytes[at]!;
    let step = state * 16 + (byte >>> 4);
    let emitted = symbol[step]!;
    if (emitted !== NO_SYMBOL) target[written++] = emitted;
    state = next[step]!;
    if (state === FAILED) throw badHuffman();
    step = state * 16 + (byte & 15);
    emitted = symbol[step]!;
    if (emitted !== NO_SYMBOL) target[written++] = emitted;
    state = next[step]!;
    if (state === FAILED) throw badHuffman();
  }
  if (mayEnd[state] !== 1) throw badHuffman();
  return written;
}

function badHuffman(): Http2Error {
  return new Http2Error(REASON.COMPRESSION_ERROR, 'invalid Huffman encoding in a header string');
}

/** Size overhead of each table entry (section 4.1). */
const ENTRY_OVERHEAD = 32;
/** Larger integers are rejected, because no valid index or length needs them. */
const MAX_NUMBER = 2 ** 28;
const NO_BYTES = Buffer.alloc(0);

interface HeaderDecoderLimits {
  readonly maxTableBytes: number;
  readonly maxListBytes: number;
}

/** Alternating header names and values. */
export type HeaderList = readonly string[];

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
        if (fields > 0) throw compressionError('dynamic table size update after the first header field');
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
    if (index === 0) throw compressionError('invalid table index 0');
    return STATIC_NAMES[index]!;
  }

  #valueAt(index: number): string {
    return index > STATIC_ENTRIES ? this.#entries[this.#slot(index) + 1]! : STATIC_VALUES[index]!;
  }

  /** Maps an HPACK index to the name's position in `#entries`. The newest entry has the lowest index. */
  #slot(index: number): number {
    const slot = this.#entries.length - 2 * (index - STATIC_ENTRIES);
    if (slot < 2 * this.#first) throw compressionError(`table index ${index} out of range`);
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
    if (limit > this.#limits.maxTableBytes)
      throw compressionError(
        `dynamic table size ${limit} exceeds the limit of ${this.#limits.maxTableBytes} bytes`,
      );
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
      if (value > MAX_NUMBER || scale > MAX_NUMBER) throw compressionError('integer too large');
      if (byte < 128) return value;
    }
  }

  #readString(): string {
    if (this.#at >= this.#end) throw compressionError('unexpected end of input');
    const huffman = this.#bytes[this.#at]! >= 128;
    const length = this.#readInteger(7);
    const start = this.#at;
    if (length > this.#end - start) throw compressionError('unexpected end of input');
    this.#at = start + length;
    if (!huffman) return latin1(this.#bytes, start, this.#at);
    const maxLength = maxDecodedBytes(length);
    if (this.#scratch.length < maxLength) this.#scratch = Buffer.alloc(maxLength);
    return this.#scratch.latin1Slice(0, decodeHuffman(this.#bytes, start, this.#at, this.#scratch));
  }

  #readByte(): number {
    if (this.#at >= this.#end) throw compressionError('unexpected end of input');
    return this.#bytes[this.#at++]!;
  }
}

function latin1(bytes: Uint8Array, start: number, end: number): string {
  return Buffer.from(bytes.buffer, bytes.byteOffset + start, end - start).latin1Slice();
}

function compressionError(what: string): Http2Error {
  return new Http2Error(REASON.COMPRESSION_ERROR, `malformed header block: ${what}`);
}

declare global {
  /** Node's internal decoder, which skips argument handling. It has no typings but exists since Node 0.x. */
  interface Buffer {
    latin1Slice(start?: number, end?: number): string;
  }
}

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

/**
 * The HPACK encoder (RFC 7541), one per connection.
 *
 * It writes literals without Huffman coding. Only the two fields that nearly every response has enter the
 * dynamic table; after first use they take one byte each. The dynamic table is disabled if the client changes
 * SETTINGS_HEADER_TABLE_SIZE.
 *
 * REQUIRES: names are lower case, and values are Latin-1 without line breaks.
 */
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
