/**
 * Manages the directories of a RocksDB tree. CURRENT names the active database.
 *
 *     CURRENT          the name of the active directory, followed by a newline
 *     rocksdb-N        a database; each `install` increments N
 *     CURRENT.tmp      an unfinished update of CURRENT
 *
 * Invariants:
 * - CURRENT is replaced (write, fsync, rename, directory fsync) only after the new database is durable. A
 *   crash leaves either the old or the new content in full.
 * - The database that CURRENT names exists. Any others are leftovers and are removed.
 * - A replaced database stays open until its last reader finishes.
 */
import { KvError } from '../../foundation/errors.ts';
import type { Disk } from '../disk/disk.ts';
import { type LevelDatabase, type LevelOpen, rocksDbError } from './level_binding.ts';
import { decodeState, STATE_KEY, type TreeState } from './row_codec.ts';

const DIRECTORY = /^rocksdb-([1-9]\d{0,14})$/;

/** A reference-counted open database. */
export class Generation {
  readonly number: number;
  readonly directory: string;
  readonly database: LevelDatabase;
  #refCount = 0;
  #onUnused: (() => void) | undefined;

  constructor(number: number, directory: string, database: LevelDatabase) {
    this.number = number;
    this.directory = directory;
    this.database = database;
  }

  /** Keeps the database open until `release`. */
  retain(): void {
    this.#refCount++;
  }

  release(): void {
    if (--this.#refCount === 0) this.#onUnused?.();
  }

  /** Closes the database after its last user releases it. Do not call `retain` afterwards. */
  async close(): Promise<void> {
    if (this.#refCount > 0) await new Promise<void>((resolve) => (this.#onUnused = resolve));
    try {
      await this.database.close();
    } catch (error) {
      throw rocksDbError(error, `cannot close ${this.directory}`);
    }
  }

  /**
   * Returns the state of the last flush, or undefined if nothing was flushed.
   * @throws KvError CORRUPT
   */
  async readState(): Promise<TreeState | undefined> {
    let value: Buffer | undefined;
    try {
      [value] = await this.database.getMany([STATE_KEY]);
    } catch (error) {
      throw rocksDbError(error, `cannot read ${this.directory}`);
    }
    return value === undefined ? undefined : decodeState(value);
  }
}

/**
 * Lists the databases, and names the active one. Without one, only the first database can exist.
 * @throws KvError CORRUPT; DiskError
 */
export async function findGenerations(
  disk: Disk,
  path: string,
): Promise<{ readonly numbers: readonly number[]; readonly current: number | undefined }> {
  const names = await disk.list(path);
  const numbers = names.flatMap((name) => DIRECTORY.exec(name)?.[1] ?? []).map(Number);
  if (!names.includes('CURRENT')) {
    if (numbers.some((number) => number !== 1)) throw missingCurrentError(path);
    return { numbers, current: undefined };
  }
  const text = Buffer.from(await disk.readFile(`${path}/CURRENT`)).toString('latin1');
  const match = DIRECTORY.exec(text.endsWith('\n') ? text.slice(0, -1) : '');
  if (match === null)
    throw new KvError('CORRUPT', `${path}/CURRENT does not contain a valid RocksDB directory name`);
  const current = Number(match[1]);
  if (!numbers.includes(current))
    throw new KvError('CORRUPT', `${path}/CURRENT points to rocksdb-${current}, which is missing`);
  return { numbers, current };
}

export function missingCurrentError(path: string): KvError {
  return new KvError('CORRUPT', `${path} contains a RocksDB database, but the CURRENT file is missing`);
}

export class GenerationFiles {
  readonly #disk: Disk;
  readonly #path: string;
  readonly #open: LevelOpen;

  constructor(disk: Disk, path: string, open: LevelOpen) {
    this.#disk = disk;
    this.#path = path;
    this.#open = open;
  }

  /**
   * Opens the active database, or creates the first one in an empty directory. Removes leftover databases.
   * @throws KvError CORRUPT, LOCKED, STORAGE_FAILED; DiskError
   */
  async openCurrent(): Promise<Generation> {
    await this.#disk.makeDirectory(this.#path);
    const { numbers, current } = await findGenerations(this.#disk, this.#path);
    if (current === undefined) return this.#openFirst();
    const generation = await this.#openDatabase(current, false);
    for (const number of numbers) if (number !== current) await this.remove(number);
    return generation;
  }

  /** Creates an empty database that is not active yet. */
  async openFresh(number: number): Promise<Generation> {
    await this.remove(number);
    return this.#openDatabase(number, true);
  }

  /**
   * Atomically makes a database the active one.
   * REQUIRES: its content is durable.
   */
  async makeCurrent(number: number): Promise<void> {
    const path = `${this.#path}/CURRENT`;
    await this.#disk.syncDirectory(this.#path);
    if (await this.#disk.exists(`${path}.tmp`)) await this.#disk.remove(`${path}.tmp`);
    const file = await this.#disk.open(`${path}.tmp`, 'create');
    try {
      await file.write([Buffer.from(`rocksdb-${number}\n`)], 0);
      await file.sync();
    } finally {
      await file.close();
    }
    await this.#disk.rename(`${path}.tmp`, path);
    await this.#disk.syncDirectory(this.#path);
  }

  async remove(number: number): Promise<void> {
    await this.#disk.removeTree(this.#directoryOf(number));
  }

  /**
   * Handles a missing CURRENT. That file is written before first use, so any flushed data means corruption.
   */
  async #openFirst(): Promise<Generation> {
    const generation = await this.#openDatabase(1, true);
    if ((await generation.readState()) !== undefined) {
      await generation.close();
      throw missingCurrentError(this.#path);
    }
    await this.makeCurrent(1);
    return generation;
  }

  async #openDatabase(number: number, createIfMissing: boolean): Promise<Generation> {
    const directory = this.#directoryOf(number);
    return new Generation(number, directory, await this.#open(directory, createIfMissing));
  }

  #directoryOf(number: number): string {
    return `${this.#path}/rocksdb-${number}`;
  }
}
