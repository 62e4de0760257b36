/**
 * The snapshot file format (docs/formats/snapshot.md). All integers are little-endian.
 *
 *     file    := header block* footer
 *     header  := magic "KVSNAP\r\n"  version:u16 (1)  reserved:u16 (0)  stateLength:u32
 *                index:u64  term:u64  state  crc:u32
 *     block   := payloadLength:u32 (> 0)  recordCount:u32 (> 0)  crc:u32  payload
 *     footer  := 0:u32  recordCount:u64  sizeBytes:u64  blocksCrc:u32  crc:u32
 *
 * Each `crc` covers all other bytes of its header, block or footer. `blocksCrc` is the CRC-32 of all
 * four-byte block CRCs in order, which detects missing, duplicated or reordered blocks. `sizeBytes` is the
 * length of the whole file. Payloads hold encoded records (record_codec.ts), sorted in record order across
 * blocks.
 */

import { crc32 } from 'node:zlib';
import { viewOf } from '../../foundation/byte_views.ts';
import { KvError } from '../../foundation/errors.ts';
import type { AppliedState } from '../../foundation/record.ts';
import { isNewer } from '../newer_format.ts';
import { MAX_RECORD_BYTES } from './record_codec.ts';

const MAGIC = Uint8Array.from('KVSNAP\r\n', (character) => character.charCodeAt(0));
export const VERSION = 1;

export const HEADER_FIXED_BYTES = 32;
export const CRC_BYTES = 4;
export const BLOCK_HEADER_BYTES = 12;
export const FOOTER_BYTES = 28;
/** A block is closed once its payload reaches this size. */
export const BLOCK_TARGET_BYTES = 64 * 1024;
export const MAX_PAYLOAD_BYTES = BLOCK_TARGET_BYTES + MAX_RECORD_BYTES;
export const MAX_STATE_BYTES = 1024 * 1024 * 1024;

function setU64(view: DataView, at: number, value: number): void {
  view.setUint32(at, value % 0x100000000, true);
  view.setUint32(at + 4, Math.floor(value / 0x100000000), true);
}

/** Returns undefined if the value exceeds MAX_SAFE_INTEGER. */
function getU64(view: DataView, at: number): number | undefined {
  const value = view.getUint32(at, true) + view.getUint32(at + 4, true) * 0x100000000;
  return Number.isSafeInteger(value) ? value : undefined;
}

/** @throws KvError INVALID_ARGUMENT when the state is larger than MAX_STATE_BYTES. */
export function encodeHeader(applied: AppliedState): Uint8Array {
  const { state } = applied;
  if (state.length > MAX_STATE_BYTES)
    throw new KvError(
      'INVALID_ARGUMENT',
      `the state of ${state.length} B is larger than a snapshot may hold`,
    );
  const bytes = new Uint8Array(HEADER_FIXED_BYTES + state.length + CRC_BYTES);
  const view = viewOf(bytes);
  bytes.set(MAGIC);
  view.setUint16(8, VERSION, true);
  view.setUint32(12, state.length, true);
  setU64(view, 16, applied.index);
  setU64(view, 24, applied.term);
  bytes.set(state, HEADER_FIXED_BYTES);
  const end = HEADER_FIXED_BYTES + state.length;
  view.setUint32(end, crc32(bytes.subarray(0, end)), true);
  return bytes;
}

/** A decoded value, or a description of why decoding failed. */
export type Decoded<T> =
  | { readonly ok: true; readonly value: T }
  | { readonly ok: false; readonly problem: string };

function decodeFailure(problem: string): { ok: false; problem: string } {
  return { ok: false, problem };
}

/** Validates the fixed part of a header and returns the length of the state. */
export function decodeStateLength(fixed: Uint8Array, fileBytes: number): Decoded<number> {
  if (fixed.length < HEADER_FIXED_BYTES) return decodeFailure('the header is cut off');
  for (let i = 0; i < MAGIC.length; i++)
    if (fixed[i] !== MAGIC[i]) return decodeFailure('this is not a snapshot file');
  const view = viewOf(fixed);
  const version = view.getUint16(8, true);
  if (version !== VERSION) return decodeFailure(`format version ${version} is unknown (known: ${VERSION})`);
  if (view.getUint16(10, true) !== 0) return decodeFailure('a reserved field is not zero');
  const length = view.getUint32(12, true);
  if (length > MAX_STATE_BYTES || HEADER_FIXED_BYTES + length + CRC_BYTES + FOOTER_BYTES > fileBytes)
    return decodeFailure('the header names more bytes than the file has');
  return { ok: true, value: length };
}

/**
 * Returns the format version if a newer release wrote the snapshot, otherwise undefined. `header` is the full
 * header if available, or else its fixed part.
 */
export function newerVersion(header: Uint8Array): number | undefined {
  if (header.length < HEADER_FIXED_BYTES || MAGIC.some((byte, i) => header[i] !== byte)) return undefined;
  const found = viewOf(header).getUint16(8, true);
  const end = header.length - CRC_BYTES;
  const checksumMatches = (version: number): boolean => {
    const bytes = header.slice(0, end);
    viewOf(bytes).setUint16(8, version, true);
    return crc32(bytes) === viewOf(header).getUint32(end, true);
  };
  return isNewer({ found, known: VERSION, checksumMatches }) ? found : undefined;
}

/** Decodes a complete header, sized according to `decodeStateLength`. */
export function decodeHeader(bytes: Uint8Array): Decoded<AppliedState> {
  const view = viewOf(bytes);
  const end = bytes.length - CRC_BYTES;
  if (crc32(bytes.subarray(0, end)) !== view.getUint32(end, true))
    return decodeFailure('the checksum of the header is wrong');
  const index = getU64(view, 16);
  const term = getU64(view, 24);
  if (index === undefined || term === undefined) return decodeFailure('index or term is out of range');
  return { ok: true, value: { index, term, state: bytes.subarray(HEADER_FIXED_BYTES, end) } };
}

/** Fills in the header at the start of `block`, which also holds the payload. Returns the block's CRC. */
export function sealBlock(block: Uint8Array, recordCount: number): number {
  const view = viewOf(block);
  view.setUint32(0, block.length - BLOCK_HEADER_BYTES, true);
  view.setUint32(4, recordCount, true);
  const crc = blockCrc(block);
  view.setUint32(8, crc, true);
  return crc;
}

export function blockCrc(block: Uint8Array): number {
  return crc32(block.subarray(BLOCK_HEADER_BYTES), crc32(block.subarray(0, 8)));
}

export interface BlockHeader {
  /** 0 marks the footer. */
  readonly payloadLength: number;
  readonly recordCount: number;
  readonly crc: number;
}

export function decodeBlockHeader(bytes: Uint8Array): BlockHeader {
  const view = viewOf(bytes);
  return {
    payloadLength: view.getUint32(0, true),
    recordCount: view.getUint32(4, true),
    crc: view.getUint32(8, true),
  };
}

/** Adds a block's CRC to the running `blocksCrc`. */
export function extendBlocksCrc(blocksCrc: number, crc: number): number {
  const bytes = new Uint8Array(4);
  viewOf(bytes).setUint32(0, crc, true);
  return crc32(bytes, blocksCrc);
}

export interface Footer {
  readonly recordCount: number;
  readonly sizeBytes: number;
  readonly blocksCrc: number;
}

export function encodeFooter(footer: Footer): Uint8Array {
  const bytes = new Uint8Array(FOOTER_BYTES);
  const view = viewOf(bytes);
  setU64(view, 4, footer.recordCount);
  setU64(view, 12, footer.sizeBytes);
  view.setUint32(20, footer.blocksCrc, true);
  view.setUint32(24, crc32(bytes.subarray(0, 24)), true);
  return bytes;
}

export function decodeFooter(bytes: Uint8Array): Decoded<Footer> {
  if (bytes.length < FOOTER_BYTES) return decodeFailure('the footer is cut off');
  const view = viewOf(bytes);
  if (crc32(bytes.subarray(0, 24)) !== view.getUint32(24, true))
    return decodeFailure('the checksum of the footer is wrong');
  const recordCount = getU64(view, 4);
  const sizeBytes = getU64(view, 12);
  if (view.getUint32(0, true) !== 0 || recordCount === undefined || sizeBytes === undefined)
    return decodeFailure('the footer is malformed');
  return { ok: true, value: { recordCount, sizeBytes, blocksCrc: view.getUint32(20, true) } };
}
