/**
 * A backup of the applied state outside the LSM tree. The applied state holds the membership, and once the
 * log is truncated, the tree's manifest may have the only copy. If that manifest is then corrupted, the node
 * reads this file to learn its peers, starts, and fetches a snapshot from one of them (damaged_storage.ts).
 *
 *     applied.state := "KVAPPLD\n"  version:u16 (1)  zero:u16  stateLength:u32  index:u64  term:u64
 *                      state  crc:u32
 *
 * `crc` is the CRC-32 of all preceding bytes. Integers are little-endian, and a u64 is at most 2^53 - 1.
 * node_state.ts defines `state`.
 *
 * Invariants:
 * - Before the log is truncated, this file holds a state at or after the truncation index.
 * - The file is replaced atomically, so a crash leaves the old or the new version.
 */

import { KvError } from '../../foundation/errors.ts';
import type { AppliedState } from '../../foundation/record.ts';
import type { Configuration } from '../../raft/types.ts';
import { crc32 } from '../../storage/crc32.ts';
import { type Disk, DiskError } from '../../storage/disk/disk.ts';
import { isNoSpace } from '../../storage/log/segments/segment.ts';
import { SerialLock } from '../../storage/serial_lock.ts';
import { asStorageError } from '../stop_reason.ts';

const FILE_NAME = 'applied.state';
const MAGIC = new TextEncoder().encode('KVAPPLD\n');
const VERSION = 1;
const HEADER_BYTES = 32;
const CRC_BYTES = 4;

export class AppliedStateBackup {
  readonly #disk: Disk;
  readonly #path: string;
  /**
   * The applied index that this process last wrote to `applied.state`, or 0 if the file's content is unknown.
   */
  #index = 0;
  readonly #lock = new SerialLock();

  /** @param path the data directory */
  constructor(disk: Disk, path: string) {
    this.#disk = disk;
    this.#path = path;
  }

  /**
   * Makes `applied.state` cover the log entries up to `cutIndex`, which are about to be truncated. Writes
   * `applied` to the file, unless the file already holds a state at or after that index.
   * @throws DiskError
   */
  ensureCovers(cutIndex: number, applied: AppliedState): Promise<void> {
    return this.#lock.run(() => this.#write(cutIndex, applied));
  }

  /**
   * Deletes `applied.state`, unless the state in it is known to be at or after the log index `index`.
   * `kvorum reclaim` needs this to erase old values from all files. An applied state includes the command
   * results that client sessions keep for retries, and those results may contain such values.
   * @throws DiskError
   */
  removeBefore(index: number): Promise<void> {
    return this.#lock.run(async () => {
      if (this.#index < index) {
        this.#index = 0;
        await this.#disk.removeTree(`${this.#path}/${FILE_NAME}`);
      }
      await this.#disk.removeTree(`${this.#path}/${FILE_NAME}.tmp`);
      await this.#disk.syncDirectory(this.#path);
    });
  }

  async #write(cutIndex: number, applied: AppliedState): Promise<void> {
    if (this.#index >= cutIndex) return;
    const temporary = `${this.#path}/${FILE_NAME}.tmp`;
    const bytes = encode(applied);
    const { index } = applied;
    const file = await this.#disk.open(temporary, 'open');
    try {
      if (file.sizeBytes() > 0) await file.truncate(0);
      await file.write([bytes], 0);
      await file.sync();
    } finally {
      await file.close();
    }
    await this.#disk.rename(temporary, `${this.#path}/${FILE_NAME}`);
    await this.#disk.syncDirectory(this.#path);
    this.#index = index;
  }
}

/**
 * Copies the applied state to `applied.state` before the log is truncated at `cutIndex`. If the tree is later
 * damaged, that copy tells the node which peers to repair from. A single voter skips the copy, because it has
 * no such peers.
 */
export async function backUpAppliedState(
  backup: AppliedStateBackup,
  { voters }: Configuration,
  cutIndex: number,
  applied: AppliedState,
): Promise<void> {
  if (voters.length <= 1) return;
  try {
    await backup.ensureCovers(cutIndex, applied);
  } catch (error) {
    // Ignore a full disk. Truncating the log frees space, which matters more than an up-to-date
    // `applied.state`.
    if (!isNoSpace(error)) throw asStorageError(error);
  }
}

/**
 * Reads the copy of the applied state in `applied.state`. Returns undefined if the file is missing or
 * corrupt.
 * @throws KvError UNSUPPORTED_VERSION; DiskError
 */
export async function readAppliedStateBackup(disk: Disk, path: string): Promise<AppliedState | undefined> {
  let bytes: Uint8Array;
  try {
    bytes = await disk.readFile(`${path}/${FILE_NAME}`);
  } catch (error) {
    // Treat an unreadable `applied.state` as missing. It is only one of several sources of the state that a
    // node with a damaged tree starts from.
    if (error instanceof DiskError && (error.code === 'NOT_FOUND' || error.code === 'IO')) return undefined;
    throw error;
  }
  return decode(bytes);
}

function encode({ index, term, state }: AppliedState): Uint8Array {
  const bytes = new Uint8Array(HEADER_BYTES + state.length + CRC_BYTES);
  const view = new DataView(bytes.buffer);
  bytes.set(MAGIC);
  view.setUint16(8, VERSION, true);
  view.setUint32(12, state.length, true);
  view.setBigUint64(16, BigInt(index), true);
  view.setBigUint64(24, BigInt(term), true);
  bytes.set(state, HEADER_BYTES);
  const end = HEADER_BYTES + state.length;
  view.setUint32(end, crc32(bytes.subarray(0, end)), true);
  return bytes;
}

function decode(bytes: Uint8Array): AppliedState | undefined {
  const end = bytes.length - CRC_BYTES;
  if (end < HEADER_BYTES || MAGIC.some((byte, at) => bytes[at] !== byte)) return undefined;
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
  if (view.getUint32(end, true) !== crc32(bytes.subarray(0, end))) return undefined;
  const version = view.getUint16(8, true);
  if (version !== VERSION)
    throw new KvError(
      'UNSUPPORTED_VERSION',
      `${FILE_NAME} has unsupported format version ${version}, expected ${VERSION}`,
    );
  const index = Number(view.getBigUint64(16, true));
  const term = Number(view.getBigUint64(24, true));
  const isValid =
    view.getUint32(12, true) === end - HEADER_BYTES &&
    Number.isSafeInteger(index) &&
    Number.isSafeInteger(term);
  return isValid ? { index, term, state: new Uint8Array(bytes.subarray(HEADER_BYTES, end)) } : undefined;
}
