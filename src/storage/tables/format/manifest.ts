/**
 * The manifest lists the tree's tables and the applied state that they cover
 * (docs/internals/formats/manifest.md). It is a single file, replaced atomically
 * (docs/internals/decisions/0008_one_manifest_replaced_whole.md).
 *
 *     manifest := header state table* crc:u32
 *     header (80 B) := magic "KVMANIF\n"  version:u16 (1, 2)  reserved:u16 (0)  hasApplied:u32 (0 or 1)
 *                  sequence:u64  nextFileNumber:u64  compactRevision:u64  flushSequence:u64
 *                  appliedIndex:u64  appliedTerm:u64  fileBytes:u64  stateLength:u32  tableCount:u32
 *     table (112 B and more) := level:u32  blockCount:u32  smallestKeyLength:u32  largestKeyLength:u32
 *                  fileNumber:u64  fileBytes:u64  flushSequence:u64  cleanedRevision:u64
 *                  smallestRevision:u64  largestRevision:u64  recordCount:u64  keyCount:u64
 *                  tombstoneCount:u64  dataBytes:u64  valueBytes:u64  referenceCount:u64
 *                  smallestKey  largestKey  (fileNumber:u64  bytes:u64) x referenceCount
 *
 * `crc` is the CRC-32 of all preceding bytes. Integers are little-endian, and a u64 is at most 2^53 - 1.
 *
 * Invariants:
 * - Tables are listed level by level, in level order (levels.ts). Value tables follow as level 7.
 * - Without value tables, the manifest has version 1.
 * - A manifest is written only if it can be decoded.
 * - A crash during replacement leaves either the old or the new manifest intact.
 */

import { isError, KvError, messageOf } from '../../../foundation/errors.ts';
import type { AppliedState } from '../../../foundation/record.ts';
import { crc32 } from '../../crc32.ts';
import { type Disk, DiskError } from '../../disk/disk.ts';
import { MAX_STORED_KEY_BYTES } from '../../memtable/memtable.ts';
import { isNewer, newerFormatError } from '../../newer_format.ts';
import { MAX_TABLE_BYTES, referenceFields, type TableInfo } from './format.ts';
import { LEVEL_COUNT, Levels, LevelsError, type PlacedTable } from './levels.ts';
import { wrapReadError } from './table_file.ts';

export const MANIFEST_NAME = 'MANIFEST';
export const MANIFEST_TEMPORARY_NAME = 'MANIFEST.tmp';

const MAGIC = Uint8Array.from('KVMANIF\n', (character) => character.charCodeAt(0));
const VERSION = 2;
const VALUES_LEVEL = LEVEL_COUNT;
const REFERENCE_BYTES = 16;
const HEADER_BYTES = 80;
const TABLE_FIXED_BYTES = 112;
const CRC_BYTES = 4;

export interface Manifest {
  /** Starts at 1 and increases by one with each replacement. */
  readonly sequence: number;
  /** No manifest has ever referenced this file number or a larger one. */
  readonly nextFileNumber: number;
  readonly applied: AppliedState | undefined;
  readonly compactRevision: number;
  readonly levels: Levels;
}

function setNumbers(view: DataView, start: number, values: readonly number[]): void {
  for (const [i, value] of values.entries()) {
    view.setUint32(start + 8 * i, value % 0x100000000, true);
    view.setUint32(start + 8 * i + 4, Math.floor(value / 0x100000000), true);
  }
}

/** @throws KvError INTERNAL if the encoded manifest cannot be decoded. */
export function encodeManifest(manifest: Manifest): Uint8Array {
  const { applied } = manifest;
  const tables = manifest.levels.files();
  const values = manifest.levels.valueTables();
  const tableBytes = tables.reduce((sum, info) => sum + entryBytes(info), 0);
  const stateLength = applied?.state.length ?? 0;
  const bytes = new Uint8Array(HEADER_BYTES + stateLength + tableBytes + CRC_BYTES);
  const view = new DataView(bytes.buffer);
  bytes.set(MAGIC);
  view.setUint16(8, values.length === 0 ? 1 : VERSION, true);
  view.setUint32(12, applied === undefined ? 0 : 1, true);
  const numbers = [
    manifest.sequence,
    manifest.nextFileNumber,
    manifest.compactRevision,
    manifest.levels.flushSequence,
    applied?.index ?? 0,
    applied?.term ?? 0,
    bytes.length,
  ];
  setNumbers(view, 16, numbers);
  view.setUint32(72, stateLength, true);
  view.setUint32(76, tables.length, true);
  if (applied !== undefined) bytes.set(applied.state, HEADER_BYTES);
  let at = HEADER_BYTES + stateLength;
  manifest.levels.levels.forEach((placed, level) => {
    for (const table of placed) at = encodeTable(bytes, view, at, level, table);
  });
  for (const info of values)
    at = encodeTable(bytes, view, at, VALUES_LEVEL, { info, flushSequence: 0, cleanedRevision: 0 });
  view.setUint32(at, crc32(bytes.subarray(0, at)), true);
  checkReadable(bytes);
  return bytes;
}

function entryBytes({ smallestKey, largestKey, references }: TableInfo): number {
  const keyBytes = smallestKey.length + largestKey.length;
  return TABLE_FIXED_BYTES + keyBytes + (references?.size ?? 0) * REFERENCE_BYTES;
}

function encodeTable(
  bytes: Uint8Array,
  view: DataView,
  start: number,
  level: number,
  table: PlacedTable,
): number {
  const { info } = table;
  view.setUint32(start, level, true);
  view.setUint32(start + 4, info.blockCount, true);
  view.setUint32(start + 8, info.smallestKey.length, true);
  view.setUint32(start + 12, info.largestKey.length, true);
  const numbers = [
    info.fileNumber,
    info.fileBytes,
    table.flushSequence,
    table.cleanedRevision,
    info.smallestRevision,
    info.largestRevision,
    info.recordCount,
    info.keyCount,
    info.tombstoneCount,
    info.dataBytes,
    info.valueBytes ?? 0,
    info.references?.size ?? 0,
  ];
  setNumbers(view, start + 16, numbers);
  const keysAt = start + TABLE_FIXED_BYTES;
  bytes.set(info.smallestKey, keysAt);
  bytes.set(info.largestKey, keysAt + info.smallestKey.length);
  let at = keysAt + info.smallestKey.length + info.largestKey.length;
  for (const reference of info.references ?? []) {
    setNumbers(view, at, reference);
    at += REFERENCE_BYTES;
  }
  return at;
}

/** Rejects a manifest that would fail at the next startup, while the old one is still in place. */
function checkReadable(bytes: Uint8Array): void {
  try {
    decodeManifest(bytes, MANIFEST_NAME);
  } catch (cause) {
    const problem = messageOf(cause);
    throw new KvError('INTERNAL', `a newly encoded manifest failed validation: ${problem}`, { cause });
  }
}

/**
 * @throws KvError CORRUPT with `file`, `offset` and `problem`, or UNSUPPORTED_VERSION for a manifest from a
 * newer release.
 */
export function decodeManifest(bytes: Uint8Array, file: string): Manifest {
  return new ManifestReader(bytes, file).read();
}

/** Parses a manifest, validating every length and number. */
class ManifestReader {
  readonly #bytes: Uint8Array;
  readonly #view: DataView;
  readonly #file: string;
  /** Offset of the trailing checksum. */
  readonly #end: number;
  #at = 0;

  constructor(bytes: Uint8Array, file: string) {
    this.#bytes = bytes;
    this.#view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
    this.#file = file;
    this.#end = bytes.length - CRC_BYTES;
  }

  read(): Manifest {
    this.#checkFrame();
    const view = this.#view;
    const hasApplied = view.getUint32(12, true);
    if (hasApplied > 1) throw this.#corrupt(12, 'invalid applied state flag: expected 0 or 1');
    const sequence = this.#u64(16, 1);
    const nextFileNumber = this.#u64(24, 1);
    const compactRevision = this.#u64(32);
    const flushSequence = this.#u64(40);
    const index = this.#u64(48);
    const term = this.#u64(56);
    const stateLength = view.getUint32(72, true);
    const tableCount = view.getUint32(76, true);
    if (stateLength > this.#end - HEADER_BYTES)
      throw this.#corrupt(72, 'the length of the applied state exceeds the file size');
    if (hasApplied === 0 && (index !== 0 || term !== 0 || stateLength !== 0))
      throw this.#corrupt(48, 'an applied state is present, but its flag is not set');
    this.#at = HEADER_BYTES + stateLength;
    if (tableCount > (this.#end - this.#at) / TABLE_FIXED_BYTES)
      throw this.#corrupt(76, 'the table count is too large for the file size');
    const state = this.#copy(HEADER_BYTES, this.#at);
    const levels = this.#levels(tableCount, flushSequence, nextFileNumber);
    const applied = hasApplied === 0 ? undefined : { index, term, state };
    return { sequence, nextFileNumber, applied, compactRevision, levels };
  }

  #checkFrame(): void {
    const { length } = this.#bytes;
    if (length < HEADER_BYTES + CRC_BYTES) throw this.#corrupt(length, 'truncated manifest');
    for (let i = 0; i < MAGIC.length; i++)
      if (this.#bytes[i] !== MAGIC[i]) throw this.#corrupt(i, 'not a manifest: bad magic number');
    const version = this.#view.getUint16(8, true);
    if (version < 1 || version > VERSION) {
      const holdsWith = (other: number): boolean => this.#crcMatches(other);
      if (isNewer({ found: version, known: VERSION, checksumMatches: holdsWith }))
        throw newerFormatError(this.#file, 8, version, VERSION);
      throw this.#corrupt(8, `unsupported format version ${version}, expected 1 or ${VERSION}`);
    }
    if (this.#view.getUint16(10, true) !== 0) throw this.#corrupt(10, 'a reserved field is not zero');
    const fileBytes = this.#u64(64);
    if (fileBytes !== length)
      throw this.#corrupt(64, `file size mismatch: ${length} bytes, the header says ${fileBytes}`);
    if (crc32(this.#bytes.subarray(0, this.#end)) !== this.#view.getUint32(this.#end, true))
      throw this.#corrupt(this.#end, 'checksum mismatch');
  }

  /** Returns whether the file's checksum matches when its version field is set to `version`. */
  #crcMatches(version: number): boolean {
    const bytes = new Uint8Array(this.#bytes.subarray(0, this.#end));
    new DataView(bytes.buffer).setUint16(8, version, true);
    return crc32(bytes) === this.#view.getUint32(this.#end, true);
  }

  #levels(tableCount: number, flushSequence: number, nextFileNumber: number): Levels {
    const levels: PlacedTable[][] = Array.from({ length: LEVEL_COUNT }, () => []);
    const values: TableInfo[] = [];
    const lastLevel = this.#view.getUint16(8, true) === 1 ? LEVEL_COUNT - 1 : VALUES_LEVEL;
    const start = this.#at;
    let last = 0;
    for (let i = 0; i < tableCount; i++) {
      const at = this.#at;
      if (this.#end - at < TABLE_FIXED_BYTES) throw this.#corrupt(at, 'truncated table entry');
      const level = this.#view.getUint32(at, true);
      if (level > lastLevel || level < last)
        throw this.#corrupt(at, `table level ${level} is out of range or out of order after level ${last}`);
      last = level;
      const table = this.#table(at, nextFileNumber, level === VALUES_LEVEL);
      if (level === VALUES_LEVEL) values.push(table.info);
      else levels[level]!.push(table);
    }
    if (this.#at !== this.#end) throw this.#corrupt(this.#at, 'unexpected bytes after the last table entry');
    try {
      return Levels.of(levels, flushSequence, values);
    } catch (error) {
      if (!(error instanceof LevelsError)) throw error;
      throw this.#corrupt(start, error.message);
    }
  }

  #table(at: number, nextFileNumber: number, isValues: boolean): PlacedTable {
    const view = this.#view;
    const smallestLength = view.getUint32(at + 8, true);
    const largestLength = view.getUint32(at + 12, true);
    for (const length of [smallestLength, largestLength])
      if (length === 0 || length > MAX_STORED_KEY_BYTES)
        throw this.#corrupt(at + 8, `invalid key length ${length} in a table entry`);
    const keysAt = at + TABLE_FIXED_BYTES;
    if (smallestLength + largestLength > this.#end - keysAt)
      throw this.#corrupt(at + 8, 'the key lengths of a table entry exceed the file size');
    const keysEnd = keysAt + smallestLength + largestLength;
    const valueBytes = isValues ? this.#u64(at + 96, 1) : this.#u64(at + 96, 0, 0);
    const maxReferences = isValues ? 0 : Math.floor((this.#end - keysEnd) / REFERENCE_BYTES);
    const references = this.#references(keysEnd, this.#u64(at + 104, 0, maxReferences));
    const recordCount = this.#u64(at + 64, 1);
    const largestRevision = this.#u64(at + 56);
    const info: TableInfo = {
      fileNumber: this.#u64(at + 16, 1, nextFileNumber - 1),
      fileBytes: this.#u64(at + 24, 1, MAX_TABLE_BYTES),
      recordCount,
      keyCount: this.#u64(at + 72, 1, recordCount),
      tombstoneCount: this.#u64(at + 80, 0, recordCount),
      blockCount: view.getUint32(at + 4, true),
      smallestRevision: this.#u64(at + 48, 0, largestRevision),
      largestRevision,
      dataBytes: this.#u64(at + 88),
      smallestKey: this.#copy(keysAt, keysAt + smallestLength),
      largestKey: this.#copy(keysAt + smallestLength, keysEnd),
      ...(isValues ? { valueBytes } : referenceFields(references)),
    };
    if (info.blockCount < 1 || info.blockCount > recordCount)
      throw this.#corrupt(
        at + 4,
        `invalid block count ${info.blockCount} for a table of ${recordCount} records`,
      );
    return { info, flushSequence: this.#u64(at + 32), cleanedRevision: this.#u64(at + 40) };
  }

  /** Reads a table's references, and moves on to the next table. */
  #references(start: number, count: number): Map<number, number> {
    const references = new Map<number, number>();
    this.#at = start + count * REFERENCE_BYTES;
    for (let at = start; at < this.#at; at += REFERENCE_BYTES)
      references.set(this.#u64(at, 1), this.#u64(at + 8, 1));
    if (references.size !== count) throw this.#corrupt(start, 'a table refers to a value table twice');
    return references;
  }

  /** Returns a copy, because posting a view to another thread would clone the whole file buffer. */
  #copy(start: number, end: number): Uint8Array {
    return new Uint8Array(this.#bytes.subarray(start, end));
  }

  #u64(at: number, smallest = 0, largest = Number.MAX_SAFE_INTEGER): number {
    const value = this.#view.getUint32(at, true) + this.#view.getUint32(at + 4, true) * 0x100000000;
    if (value < smallest || value > largest)
      throw this.#corrupt(at, `field value ${value} is out of range, allowed: ${smallest} to ${largest}`);
    return value;
  }

  #corrupt(offset: number, problem: string): KvError {
    const file = this.#file;
    return new KvError('CORRUPT', `${file}: damaged at offset ${offset}: ${problem}`, {
      details: { file, offset, problem },
    });
  }
}

/**
 * Reads the directory's manifest. Returns undefined if there is none.
 * @throws KvError CORRUPT, UNSUPPORTED_VERSION
 */
export async function readManifest(disk: Disk, directory: string): Promise<Manifest | undefined> {
  const path = `${directory}/${MANIFEST_NAME}`;
  let bytes: Uint8Array;
  try {
    bytes = await disk.readFile(path);
  } catch (error) {
    if (error instanceof DiskError && error.code === 'NOT_FOUND') return undefined;
    throw wrapReadError(error, path, 0);
  }
  return decodeManifest(bytes, path);
}

/**
 * Replaces the manifest atomically: writes and syncs a temporary file, renames it, then syncs the directory.
 * @throws DiskError (including NO_SPACE) if the old manifest is certainly still in place. The caller may
 * retry.
 * @throws KvError STORAGE_FAILED if it is unknown which manifest would survive a crash, or if a sync failed
 * (a retried sync can succeed although the data is lost). The caller must stop writing.
 */
export async function replaceManifest(disk: Disk, directory: string, manifest: Manifest): Promise<void> {
  const bytes = encodeManifest(manifest);
  const path = `${directory}/${MANIFEST_NAME}`;
  const temporary = `${directory}/${MANIFEST_TEMPORARY_NAME}`;
  let step = 'write';
  try {
    await writeTemporary(disk, temporary, bytes, () => {
      step = 'sync';
    });
    step = 'rename';
    await disk.rename(temporary, path);
    step = 'sync the directory of';
    await disk.syncDirectory(directory);
  } catch (error) {
    const isNoSpace = error instanceof DiskError && error.code === 'NO_SPACE';
    if (step === 'write' || (isNoSpace && !step.endsWith('of'))) {
      await removeTemporary(disk, temporary, error);
      throw error;
    }
    const message = messageOf(error);
    throw new KvError('STORAGE_FAILED', `cannot ${step} the manifest: ${message}`, {
      cause: error,
      details: { file: path },
    });
  }
}

/** Deletes the temporary file to free its space. A failure here must not mask the original error. */
async function removeTemporary(disk: Disk, temporary: string, cause: unknown): Promise<void> {
  try {
    if (await disk.exists(temporary)) await disk.remove(temporary);
  } catch (error) {
    if (isError(cause) && cause.cause === undefined) cause.cause = error;
  }
}

async function writeTemporary(
  disk: Disk,
  temporary: string,
  bytes: Uint8Array,
  beforeSync: () => void,
): Promise<void> {
  const file = await disk.open(temporary, 'open');
  try {
    // Discard data left by an earlier attempt.
    if (file.sizeBytes() > 0) await file.truncate(0);
    await file.write([bytes], 0);
    beforeSync();
    await file.sync();
  } finally {
    await file.close();
  }
}
