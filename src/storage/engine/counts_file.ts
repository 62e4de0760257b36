/**
 * The file that keeps the counts of history and garbage (docs/internals/formats/small_files.md).
 *
 *     file := version index term hiddenBytes history* crc      each a little-endian f64
 *
 * Invariant: the counts can be made again from the tree. So the file is never synced, and one that is torn,
 * stale or of another version is ignored.
 */
import type { AppliedState } from '../../foundation/record.ts';
import { crc32 } from '../crc32.ts';
import { type Disk, DiskError } from '../disk/disk.ts';
import { SerialLock } from '../serial_lock.ts';
import { isSavedHistory, type SavedHistory } from './history_counts.ts';

export const COUNTS_NAME = 'history.counts';
const VERSION = 1;
const NUMBER_BYTES = 8;

interface Counts {
  readonly hiddenBytes: number;
  readonly history: SavedHistory;
}

export class CountsFile {
  readonly #disk: Disk;
  readonly #path: string;
  readonly #onError: (error: unknown) => void;
  readonly #lock = new SerialLock();
  #numbers: readonly number[] = [];

  private constructor(disk: Disk, path: string, onError: (error: unknown) => void) {
    this.#disk = disk;
    this.#path = path;
    this.#onError = onError;
  }

  static async open(disk: Disk, directory: string, onError: (error: unknown) => void): Promise<CountsFile> {
    const file = new CountsFile(disk, `${directory}/${COUNTS_NAME}`, onError);
    try {
      file.#numbers = decode(await disk.readFile(file.#path));
    } catch (error) {
      if (!(error instanceof DiskError && error.code === 'NOT_FOUND')) onError(error);
    }
    return file;
  }

  savedFor(applied: AppliedState): Counts | undefined {
    const [version, index, term, hiddenBytes = 0, ...history] = this.#numbers;
    const isCurrent = version === VERSION && index === applied.index && term === applied.term;
    return isCurrent && isSavedHistory(history) ? { hiddenBytes, history } : undefined;
  }

  /** Writes in the background, unless nothing has changed. */
  save({ index, term }: AppliedState, { hiddenBytes, history }: Counts): void {
    const numbers = [VERSION, index, term, hiddenBytes, ...history];
    const before = this.#numbers;
    if (numbers.length === before.length && numbers.every((number, at) => number === before[at])) return;
    this.#numbers = numbers;
    this.#lock
      .run(() => this.#write(encode(numbers)))
      .catch((error: unknown) => {
        this.#numbers = [];
        this.#onError(error);
      });
  }

  idle(): Promise<void> {
    return this.#lock.run(async () => undefined);
  }

  async #write(bytes: Uint8Array): Promise<void> {
    const file = await this.#disk.open(this.#path, 'open');
    try {
      await file.write([bytes], 0);
      if (file.sizeBytes() > bytes.length) await file.truncate(bytes.length);
    } finally {
      await file.close();
    }
  }
}

function encode(numbers: readonly number[]): Uint8Array {
  const end = numbers.length * NUMBER_BYTES;
  const bytes = Buffer.alloc(end + NUMBER_BYTES);
  for (const [at, number] of numbers.entries()) bytes.writeDoubleLE(number, at * NUMBER_BYTES);
  bytes.writeDoubleLE(crc32(bytes.subarray(0, end)), end);
  return bytes;
}

function decode(bytes: Uint8Array): number[] {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
  const length = Math.floor(bytes.length / NUMBER_BYTES);
  const numbers = Array.from({ length }, (_, at) => view.getFloat64(at * NUMBER_BYTES, true));
  const isIntact = numbers.pop() === crc32(bytes.subarray(0, -NUMBER_BYTES));
  return isIntact && numbers.every(Number.isFinite) ? numbers : [];
}
