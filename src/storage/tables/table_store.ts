/**
 * The current state of the LSM tree in memory and on disk: levels, manifest, open tables and files.
 *
 * A job first writes, syncs and renames its new tables. `commit` then syncs their directory, opens them,
 * replaces the manifest and finally publishes the new levels. A crash leaves the old or the new state, and
 * possibly unreferenced files, which the next open deletes. Replaced tables, and value tables that no
 * table refers to any more, are deleted once their last reader finishes.
 *
 * Invariants:
 * - Changes are serialized.
 * - `applied` and the levels change atomically, so the applied index always matches the data after a crash.
 * - If a change has an unknown outcome on disk, such as a failed sync, all later changes are rejected: a
 *   retry could hide lost data. Reads continue.
 */
import { brokenInvariant, KvError, messageOf } from '../../foundation/errors.ts';
import { Histogram, SYNC_BOUNDS } from '../../foundation/observability/metrics/instruments.ts';
import type { Clock, Ports } from '../../foundation/ports.ts';
import type { AppliedState } from '../../foundation/record.ts';
import { type Disk, DiskError, makeDurableDirectory } from '../disk/disk.ts';
import { SerialLock } from '../serial_lock.ts';
import { parseTableName, type TableInfo, tablePath } from './format/format.ts';
import { Levels } from './format/levels.ts';
import {
  MANIFEST_NAME,
  MANIFEST_TEMPORARY_NAME,
  type Manifest,
  readManifest,
  replaceManifest,
} from './format/manifest.ts';
import type { FileNumbers } from './jobs/job_runner.ts';
import { TableSet } from './lookup/table_set.ts';

export const TABLES_DIRECTORY = 'tables';
/** Number of tables opened concurrently at startup. */
const OPEN_CONCURRENCY = 8;

interface TableStoreOptions {
  readonly disk: Disk;
  readonly path: string;
  readonly ports: Ports;
  readonly blockCacheBytes: number;
  readonly cacheMayGrow?: ((moreBytes: number) => boolean) | undefined;
  readonly firstCacheBytes?: number | undefined;
}

/** An atomic change to the store. */
interface StoreChange {
  /** Computes the new levels from those current at commit time. */
  readonly levels: (levels: Levels) => Levels;
  /** New tables and value tables, whose files are finished but whose directory is not synced. */
  readonly added: readonly TableInfo[];
  /** Unchanged when undefined. */
  readonly applied?: AppliedState;
  /** Unchanged when undefined. */
  readonly compactRevision?: number;
}

export class TableStore {
  readonly directory: string;
  readonly set: TableSet;
  readonly #disk: Disk;
  readonly #path: string;
  #manifest: Manifest;
  #nextFileNumber: number;
  /** May be ahead of the manifest's value until the next commit. */
  #compactRevision: number;
  #failure: KvError | undefined;
  readonly #commitLock = new SerialLock();
  /** Deleting dozens of large files together would hold all threads of the pool that syncs the log. */
  readonly #removalLock = new SerialLock();
  readonly #clock: Clock;
  /** Latency of manifest replacements. */
  readonly commitSeconds = new Histogram(SYNC_BOUNDS);
  /** Tables removed from the manifest whose files are not deleted yet. */
  readonly #obsoleteFiles = new Set<number>();
  /** Files whose deletion has failed. `purge` or the next open deletes them. */
  readonly #undeleted = new Set<FileNumbers>();
  #deletionWaiters: (() => void)[] = [];
  /** Called after new levels are published. */
  onPublished: () => void = () => {};
  #liveFiles: Set<number>;

  private constructor(options: TableStoreOptions, manifest: Manifest, set: TableSet) {
    this.#disk = options.disk;
    this.#clock = options.ports.clock;
    this.#path = options.path;
    this.directory = `${options.path}/${TABLES_DIRECTORY}`;
    this.set = set;
    this.#manifest = manifest;
    this.#nextFileNumber = manifest.nextFileNumber;
    this.#compactRevision = manifest.compactRevision;
    this.#liveFiles = fileNumbersOf(manifest.levels);
    set.onClosed = (fileNumber) => this.#onTableClosed(fileNumber);
  }

  /**
   * Opens the store in a directory, or creates an empty one, and deletes files left by a crash. Reads the
   * manifest and each table's filter and index, but no data blocks.
   * @throws KvError STORAGE_FAILED, or CORRUPT if a required file is damaged or missing.
   * @throws DiskError
   */
  static async open(options: TableStoreOptions): Promise<TableStore> {
    const { disk, path, ports } = options;
    const directory = `${path}/${TABLES_DIRECTORY}`;
    await makeDurableDirectory(disk, directory);
    const manifest = (await readManifest(disk, path)) ?? (await createManifest(disk, path));
    await removeIfExists(disk, `${path}/${MANIFEST_TEMPORARY_NAME}`);
    const liveFiles = fileNumbersOf(manifest.levels);
    await removeOrphans(disk, directory, (fileNumber, finished) => !finished || !liveFiles.has(fileNumber));
    const set = TableSet.create({
      disk,
      directory,
      ports,
      cacheBytes: options.blockCacheBytes,
      cacheMayGrow: options.cacheMayGrow,
      firstCacheBytes: options.firstCacheBytes,
    });
    try {
      await openLevels(set, directory, manifest.levels);
    } catch (error) {
      await set.close();
      throw error;
    }
    return new TableStore(options, manifest, set);
  }

  get levels(): Levels {
    return this.#manifest.levels;
  }

  /** Changes whenever new levels are published. */
  get version(): number {
    return this.#manifest.sequence;
  }

  get applied(): AppliedState | undefined {
    return this.#manifest.applied;
  }

  get compactRevision(): number {
    return this.#compactRevision;
  }

  get failure(): KvError | undefined {
    return this.#failure;
  }

  /** The next commit persists the new value. That is safe because no record is dropped before a commit. */
  raiseCompactRevision(revision: number): boolean {
    if (revision <= this.#compactRevision) return false;
    this.#compactRevision = revision;
    return true;
  }

  /** @throws KvError STORAGE_FAILED after a fatal failure. */
  assertUsable(): void {
    if (this.#failure === undefined) return;
    throw new KvError(
      'STORAGE_FAILED',
      `cannot write SSTables after an earlier failure: ${this.#failure.message}`,
      {
        cause: this.#failure,
      },
    );
  }

  /** Reserves `count` file numbers that no manifest has ever referenced. */
  reserve(count: number): FileNumbers {
    const first = this.#nextFileNumber;
    this.#nextFileNumber += count;
    return { first, count };
  }

  /**
   * Makes a change durable, then visible.
   * @throws KvError STORAGE_FAILED (fatal), CLOSED
   * @throws DiskError NO_SPACE, in which case the store is unchanged.
   */
  commit(change: StoreChange): Promise<void> {
    return this.#commitLock.run(async () => {
      this.assertUsable();
      try {
        await this.#commit(change);
      } catch (error) {
        throw this.classifyFailure(error);
      }
    });
  }

  async #commit(change: StoreChange): Promise<void> {
    const { added } = change;
    if (added.length > 0) {
      await this.#disk.syncDirectory(this.directory).catch((error) => {
        throw fatalError('cannot sync the SSTable directory', error);
      });
    }
    const levels = change.levels(this.levels);
    this.#checkFiles(levels, added);
    const opened = await this.#open(added);
    const applied = change.applied ?? this.applied;
    const compactRevision = change.compactRevision ?? this.#compactRevision;
    const manifest: Manifest = {
      sequence: this.#manifest.sequence + 1,
      nextFileNumber: this.#nextFileNumber,
      applied: applied === undefined ? undefined : copyApplied(applied),
      compactRevision,
      levels,
    };
    const startedMs = this.#clock.monotonicMs();
    try {
      await replaceManifest(this.#disk, this.#path, manifest);
    } catch (error) {
      for (const fileNumber of opened) this.set.discard(fileNumber);
      throw error;
    }
    this.commitSeconds.observe((this.#clock.monotonicMs() - startedMs) / 1_000);
    this.#manifest = manifest;
    if (change.compactRevision !== undefined) this.#compactRevision = change.compactRevision;
    const before = this.#liveFiles;
    this.#liveFiles = fileNumbersOf(levels);
    for (const fileNumber of before)
      if (!this.#liveFiles.has(fileNumber)) this.#obsoleteFiles.add(fileNumber);
    publish(this.set, levels);
    this.onPublished();
  }

  /** Checks that each file of the new manifest is live or newly added, and has a reserved number. */
  #checkFiles(levels: Levels, added: readonly TableInfo[]): void {
    const known = new Set([...this.#liveFiles, ...added.map((info) => info.fileNumber)]);
    for (const { fileNumber } of levels.files())
      if (!known.has(fileNumber) || fileNumber >= this.#nextFileNumber)
        throw brokenInvariant(`the manifest would name table ${fileNumber}, which was not written for it`);
  }

  /**
   * Opens new tables. Corruption in a table that was just written is fatal, because the disk cannot be
   * trusted.
   */
  async #open(added: readonly TableInfo[]): Promise<number[]> {
    const opened: number[] = [];
    try {
      for (const info of added) {
        await this.set.openTable(info);
        opened.push(info.fileNumber);
      }
    } catch (error) {
      for (const fileNumber of opened) this.set.discard(fileNumber);
      if (error instanceof KvError && error.code === 'CORRUPT')
        throw fatalError('a newly written SSTable failed verification', error);
      throw error;
    }
    return opened;
  }

  /**
   * Records a fatal failure and returns the error to throw. KvErrors and NO_SPACE pass through. Any other
   * error becomes STORAGE_FAILED.
   */
  classifyFailure(error: unknown): unknown {
    if (error instanceof DiskError && error.code === 'NO_SPACE') return error;
    const failure = error instanceof KvError ? error : fatalError('cannot write SSTables', error);
    if (failure.code === 'STORAGE_FAILED' || failure.code === 'INTERNAL') this.#failure ??= failure;
    return failure;
  }

  /** Deletes the files of a failed or cancelled job. On a disk error, the next open deletes them instead. */
  async discard(numbers: FileNumbers): Promise<void> {
    try {
      await this.#removeUnused(numbers);
    } catch (error) {
      if (!(error instanceof DiskError)) throw error;
      this.#undeleted.add(numbers);
    }
  }

  async #removeUnused({ first, count }: FileNumbers): Promise<void> {
    await removeOrphans(
      this.#disk,
      this.directory,
      (fileNumber) => fileNumber >= first && fileNumber < first + count && !this.#liveFiles.has(fileNumber),
    );
  }

  /** Waits until all obsolete tables without readers have been deleted. */
  async waitForDeletions(): Promise<void> {
    // Do not wait for obsolete tables that are still open: those are pinned.
    while (this.#obsoleteFiles.size > Math.max(0, this.set.stats().openTables - this.#liveFiles.size))
      await new Promise<void>((resolve) => this.#deletionWaiters.push(resolve));
  }

  /**
   * Waits until the files that have left the tree so far are gone for good, also those that are being read.
   * @throws DiskError
   */
  async purge(): Promise<void> {
    const files = [...this.#obsoleteFiles];
    while (files.some((fileNumber) => this.#obsoleteFiles.has(fileNumber)))
      await new Promise<void>((resolve) => this.#deletionWaiters.push(resolve));
    this.assertUsable();
    for (const numbers of [...this.#undeleted]) {
      await this.#removeUnused(numbers);
      this.#undeleted.delete(numbers);
    }
    await this.#disk.syncDirectory(this.directory);
  }

  async close(): Promise<void> {
    await this.#commitLock.run(async () => undefined);
    await this.set.close();
    while (this.#obsoleteFiles.size > 0)
      await new Promise<void>((resolve) => this.#deletionWaiters.push(resolve));
  }

  /**
   * Deletes a closed table's file if it is obsolete. Live tables are also closed at shutdown, and must stay.
   */
  #onTableClosed(fileNumber: number): void {
    if (!this.#obsoleteFiles.has(fileNumber)) return;
    void this.#removalLock
      .run(() => this.#remove(fileNumber))
      .then(() => {
        this.#obsoleteFiles.delete(fileNumber);
        for (const wake of this.#deletionWaiters.splice(0)) wake();
      });
  }

  async #remove(fileNumber: number): Promise<void> {
    // After a fatal failure, the manifest on disk may still reference this file.
    if (this.#failure !== undefined) return;
    try {
      await removeIfExists(this.#disk, tablePath(this.directory, fileNumber));
    } catch (error) {
      if (!(error instanceof DiskError)) throw error;
      this.#undeleted.add({ first: fileNumber, count: 1 });
    }
  }
}

/** Writes the initial manifest. Once tables exist, a missing manifest counts as corruption. */
async function createManifest(disk: Disk, path: string): Promise<Manifest> {
  const directory = `${path}/${TABLES_DIRECTORY}`;
  const names = await disk.list(directory);
  const table = names.find((name) => name.endsWith('.kvt'));
  if (table !== undefined) {
    const file = `${path}/${MANIFEST_NAME}`;
    const problem = `the manifest is missing, but table files exist (${table}): cannot determine which are live`;
    throw new KvError('CORRUPT', `${file}: ${problem}`, { details: { file, offset: 0, problem } });
  }
  const manifest: Manifest = {
    sequence: 1,
    nextFileNumber: 1,
    applied: undefined,
    compactRevision: 0,
    levels: Levels.empty,
  };
  await replaceManifest(disk, path, manifest);
  return manifest;
}

/** Opens all files of `levels` and publishes them. */
export async function openLevels(set: TableSet, directory: string, levels: Levels): Promise<void> {
  const waiting = levels.files().values();
  const openRemaining = async (): Promise<void> => {
    for (const info of waiting) {
      try {
        await set.openTable(info);
      } catch (error) {
        throw missingAsCorrupt(error, tablePath(directory, info.fileNumber));
      }
    }
  };
  const results = await Promise.allSettled(Array.from({ length: OPEN_CONCURRENCY }, openRemaining));
  for (const result of results) if (result.status === 'rejected') throw result.reason;
  publish(set, levels);
}

/** Converts NOT_FOUND for a table listed in the manifest to CORRUPT. */
function missingAsCorrupt(error: unknown, file: string): unknown {
  if (!(error instanceof DiskError && error.code === 'NOT_FOUND')) return error;
  const problem = 'the table file is listed in the manifest but missing';
  return new KvError('CORRUPT', `${file}: ${problem}`, {
    cause: error,
    details: { file, offset: 0, problem },
  });
}

function fatalError(what: string, cause: unknown): KvError {
  const message = messageOf(cause);
  const details = cause instanceof DiskError ? { file: cause.path, diskError: cause.code } : {};
  return new KvError('STORAGE_FAILED', `${what}: ${message}`, { cause, details });
}

function fileNumbersOf(levels: Levels): Set<number> {
  return new Set(levels.files().map((info) => info.fileNumber));
}

function publish(set: TableSet, levels: Levels): void {
  set.publish(levels.fileNumbers(), [...levels.values.keys()]);
}

function copyApplied(applied: AppliedState): AppliedState {
  return { index: applied.index, term: applied.term, state: new Uint8Array(applied.state) };
}

/**
 * Deletes table files that no manifest references: leftovers from crashes, aborted jobs and compactions.
 *
 * Invariant: files without a table file name are never touched.
 *
 * Deletes the finished and temporary table files that `isOrphan` selects. Returns the number deleted.
 * @throws DiskError
 */
async function removeOrphans(
  disk: Disk,
  directory: string,
  isOrphan: (fileNumber: number, finished: boolean) => boolean,
): Promise<number> {
  let removed = 0;
  for (const name of await disk.list(directory)) {
    const table = parseTableName(name);
    if (table === undefined || !isOrphan(table.fileNumber, table.finished)) continue;
    await removeIfExists(disk, `${directory}/${name}`);
    removed++;
  }
  return removed;
}

async function removeIfExists(disk: Disk, path: string): Promise<void> {
  try {
    await disk.remove(path);
  } catch (error) {
    if (!(error instanceof DiskError && error.code === 'NOT_FOUND')) throw error;
  }
}
