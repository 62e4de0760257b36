/**
 * The file system interface of the storage layer. node_disk.ts uses the real file system. memory_disk.ts
 * injects failures and models the loss of unsynced data and unsynced directory changes (create, rename, link,
 * remove).
 *
 * Invariants:
 * - A write completes only when all bytes are written. Implementations continue short writes.
 * - Errors carry a `DiskError` code, never a raw errno string.
 */
import type { MaybePromise } from '../../foundation/record.ts';

export type DiskErrorCode = 'NOT_FOUND' | 'EXISTS' | 'NO_SPACE' | 'IO' | 'LOCKED' | 'PERMISSION';

export class DiskError extends Error {
  override readonly name = 'DiskError';
  readonly code: DiskErrorCode;
  readonly path: string;
  constructor(code: DiskErrorCode, path: string, message: string, cause?: unknown) {
    super(message, cause === undefined ? undefined : { cause });
    this.code = code;
    this.path = path;
  }
}

/** The locked directory was removed, moved or taken by another process (write_guard.ts). */
export class DirectoryLostError extends DiskError {}

export interface DiskFile {
  readonly path: string;
  /**
   * Reads up to `target.length` bytes at `offset`. Returns the number read, which is less only at the end of
   * the file.
   */
  readSync(target: Uint8Array, offset: number): number;
  read(target: Uint8Array, offset: number): Promise<number>;
  /** Vectored positional write that blocks the event loop. */
  writeSync(parts: readonly Uint8Array[], offset: number): void;
  /** Vectored positional write that runs off the event loop. */
  write(parts: readonly Uint8Array[], offset: number): Promise<void>;
  /**
   * Calls fdatasync. Never retry after a failure: the kernel may have discarded the dirty pages, so a retry
   * can succeed although the data is lost.
   */
  sync(): Promise<void>;
  syncSync(): void;
  truncate(sizeBytes: number): Promise<void>;
  sizeBytes(): number;
  /** Returns the size on disk, or undefined if `path` no longer leads to this file. */
  sizeAtPath?(): Promise<number | undefined>;
  close(): Promise<void>;
}

export interface Disk {
  /**
   * Opens a file. 'read' requires that it exists, 'create' requires that it does not, and 'open' creates it
   * if needed.
   */
  open(path: string, mode: 'read' | 'create' | 'open'): Promise<DiskFile>;
  readFile(path: string): Promise<Uint8Array>;
  /** Returns the sorted names in a directory. Throws NOT_FOUND if the directory is missing. */
  list(path: string): Promise<string[]>;
  exists(path: string): Promise<boolean>;
  makeDirectory(path: string): Promise<void>;
  rename(from: string, to: string): Promise<void>;
  /** Creates a hard link on the same file system. Throws EXISTS if `to` already exists. */
  link(from: string, to: string): Promise<void>;
  remove(path: string): Promise<void>;
  /** Removes a directory recursively. Does nothing if it is missing. */
  removeTree(path: string): Promise<void>;
  /** Makes creates, renames, links and removals in a directory durable. */
  syncDirectory(path: string): Promise<void>;
  /** If run by root, gives root's files under the matching `entries` to the owner of the directory. */
  giveToOwner?(path: string, entries: RegExp): Promise<void>;
  spaceLeftBytes(path: string): Promise<number>;
  /**
   * Locks a directory exclusively until release or process exit. Throws LOCKED, naming the holder, if it is
   * in use. With `guardsWrites`, changes in the directory fail with IO once it is no longer this holder's.
   */
  lock(path: string, guardsWrites?: boolean): Promise<{ release(): Promise<void> }>;
}

export type { MaybePromise };
