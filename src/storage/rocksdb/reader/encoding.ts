/**
 * The encodings that RocksDB's files share: little-endian numbers, varints, CRC-32C and Snappy.
 *
 * Invariant: input that is malformed fails with CORRUPT, which names the file and the offset of its record or
 * block.
 */
import { KvError } from '../../../foundation/errors.ts';
import { type Disk, DiskError, type DiskFile } from '../../disk/disk.ts';

/** A put, or a delete if it has no value. */
export interface Write {
  readonly key: Buffer;
  readonly sequence: number;
  readonly value: Buffer | undefined;
}

/** Orders by key, then newest first. */
export function compareWrites(a: Write, b: Write): number {
  return Buffer.compare(a.key, b.key) || b.sequence - a.sequence;
}

export function corruptFileError(file: string, offset: number, problem: string): KvError {
  return new KvError('CORRUPT', `${file} at offset ${offset}: ${problem}`, {
    details: { file, offset, problem },
  });
}

/** @throws KvError CORRUPT if the file is missing; DiskError */
export async function openRequired(disk: Disk, path: string): Promise<DiskFile> {
  try {
    return await disk.open(path, 'read');
  } catch (error) {
    if (error instanceof DiskError && error.code === 'NOT_FOUND')
      throw corruptFileError(path, 0, 'the file is missing');
    throw error;
  }
}

/** Reads the fields of one record or block in order. */
export class Fields {
  readonly bytes: Buffer;
  readonly #file: string;
  readonly #offset: number;
  at = 0;

  constructor(bytes: Buffer, file: string, offset: number) {
    this.bytes = bytes;
    this.#file = file;
    this.#offset = offset;
  }

  get hasMore(): boolean {
    return this.at < this.bytes.length;
  }

  /** Returns a reader of other bytes that come from the same place. */
  over(bytes: Buffer): Fields {
    return new Fields(bytes, this.#file, this.#offset);
  }

  corrupt(problem: string): KvError {
    return corruptFileError(this.#file, this.#offset, problem);
  }

  /** Returns the position of the skipped bytes. */
  skip(length: number): number {
    if (length > this.bytes.length - this.at) throw this.corrupt('truncated field');
    this.at += length;
    return this.at - length;
  }

  take(length: number): Buffer {
    return this.bytes.subarray(this.skip(length), this.at);
  }

  lengthPrefixed(): Buffer {
    return this.take(this.varint());
  }

  fixed(length: number): number {
    const start = this.skip(length);
    let value = 0;
    for (let at = this.at - 1; at >= start; at--) value = value * 256 + this.bytes[at]!;
    if (value > Number.MAX_SAFE_INTEGER) throw this.corrupt('integer out of range');
    return value;
  }

  varint(): number {
    for (let value = 0, scale = 1; scale < Number.MAX_SAFE_INTEGER; scale *= 128) {
      const byte = this.bytes[this.skip(1)]!;
      value += (byte & 0x7f) * scale;
      if (value > Number.MAX_SAFE_INTEGER) break;
      if (byte < 0x80) return value;
    }
    throw this.corrupt('integer out of range');
  }

  /** Reads the type of a write: 0 is a delete, and 1 is a put. */
  isPut(): boolean {
    const type = this.fixed(1);
    if (type > 1) throw this.corrupt(`unsupported write type ${type}`);
    return type === 1;
  }
}

const CRC_TABLE = Int32Array.from({ length: 256 }, (_, byte) => {
  let crc = byte;
  for (let bit = 0; bit < 8; bit++) crc = (crc >>> 1) ^ (crc & 1 ? 0x82f63b78 : 0);
  return crc;
});

/** Returns the CRC-32C as RocksDB stores it: rotated, plus a constant. */
export function maskedCrc(bytes: Uint8Array): number {
  let crc = -1;
  for (let i = 0; i < bytes.length; i++) crc = CRC_TABLE[(crc ^ bytes[i]!) & 0xff]! ^ (crc >>> 8);
  return (((~crc >>> 15) | (~crc << 17)) + 0xa282ead8) >>> 0;
}

/** The densest Snappy element turns 3 bytes into 64. */
const MAX_EXPANSION = 22;

/** Decompresses a Snappy block: its length, then literals and copies, told apart by a tag's low two bits. */
export function uncompress(input: Fields): Buffer {
  const size = input.varint();
  if (size > input.bytes.length * MAX_EXPANSION) throw input.corrupt('invalid Snappy length');
  const output = Buffer.allocUnsafe(size);
  let at = 0;
  while (input.hasMore) {
    const tag = input.fixed(1);
    const kind = tag & 3;
    let length = (tag >>> 2) + 1;
    let from: number;
    if (kind === 0) {
      if (length > 60) length = input.fixed(length - 60) + 1;
      from = input.skip(length);
    } else {
      if (kind === 1) length = ((tag >>> 2) & 7) + 4;
      from = at - (kind === 1 ? (tag >>> 5) * 256 + input.fixed(1) : input.fixed(kind === 2 ? 2 : 4));
      if (from < 0 || from === at) throw input.corrupt('invalid Snappy offset');
    }
    if (length > size - at) throw input.corrupt('invalid Snappy length');
    // Bytewise, because a copy may overlap its own output.
    const source = kind === 0 ? input.bytes : output;
    for (const end = at + length; at < end;) output[at++] = source[from++]!;
  }
  if (at !== size) throw input.corrupt('invalid Snappy length');
  return output;
}
