/**
 * Wraps a table file so that a failed read is reported as corruption at that offset.
 *
 * An unreadable sector and corrupt bytes have the same effect on the reader and the same remedy: repair from
 * another node. This is the only place where a failed table read becomes a KvError.
 *
 * Invariant: reads never throw DiskError.
 */
import { corruptFile, KvError } from '../../../foundation/errors.ts';
import { DiskError, type DiskFile } from '../../disk/disk.ts';
import { newerFormatError } from '../../newer_format.ts';
import { type Decoded, FORMAT_VERSION } from './format.ts';

/** The subset of `DiskFile` that table readers use. */
export type ReadableFile = Pick<DiskFile, 'path' | 'readSync' | 'read' | 'sizeBytes' | 'close'>;

export class TableFile implements ReadableFile {
  readonly path: string;
  readonly #file: DiskFile;

  constructor(file: DiskFile) {
    this.path = file.path;
    this.#file = file;
  }

  /** @throws KvError CORRUPT with `file`, `offset`, `problem` and `diskError` */
  readSync(target: Uint8Array, offset: number): number {
    try {
      return this.#file.readSync(target, offset);
    } catch (error) {
      throw wrapReadError(error, this.path, offset);
    }
  }

  /** Throws the same errors as `readSync`. */
  async read(target: Uint8Array, offset: number): Promise<number> {
    try {
      return await this.#file.read(target, offset);
    } catch (error) {
      throw wrapReadError(error, this.path, offset);
    }
  }

  sizeBytes(): number {
    return this.#file.sizeBytes();
  }

  close(): Promise<void> {
    return this.#file.close();
  }
}

/** Converts the DiskError of a failed read to KvError CORRUPT. Returns other errors unchanged. */
export function wrapReadError(error: unknown, file: string, offset: number): unknown {
  if (!(error instanceof DiskError)) return error;
  const problem = `cannot be read: ${error.message}`;
  return new KvError('CORRUPT', `${file}: damaged at offset ${offset}: ${problem}`, {
    cause: error,
    details: { file, offset, problem, diskError: error.code },
  });
}

/**
 * Returns the decoded value.
 * @throws KvError CORRUPT, or UNSUPPORTED_VERSION for a table from a newer release.
 */
export function decodedOrThrow<T>(file: string, offset: number, decoded: Decoded<T>): T {
  if (decoded.ok) return decoded.value;
  if (decoded.newerVersion === undefined) throw corruptFile(file, offset, decoded.problem);
  throw newerFormatError(file, offset, decoded.newerVersion, FORMAT_VERSION);
}
