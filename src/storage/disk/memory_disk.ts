/**
 * An in-memory disk that models data loss in a crash and supports fault injection.
 *
 * File data is durable only after `sync`. A create, rename, link or removal is durable only after
 * `syncDirectory`. Unsynced changes may survive a crash fully, partly or not at all, in any order. A crash
 * invalidates all open files and locks.
 *
 * Mutating operations are counted. `failAt`, `crashAt`, `fillAt`, `failWrite`, `failSync` and `failRead`
 * count from the time of the call. `fork` clones the disk, including unsynced changes, so that a test can
 * crash one run at each of its operations.
 *
 * `takeSpace` and `freeSpace` simulate other programs that use the disk. `takeSpaceAt` can do so between a
 * free space check and the write that relies on it.
 */
import type { MaybePromise } from '../../foundation/record.ts';
import {
  type Disk,
  DiskError,
  type DiskErrorCode,
  type DiskFile,
  OwnLockError,
  writeFullySync,
} from './disk.ts';
import { HeldFileRetries } from './held_files.ts';
import {
  DirectoryNode,
  FileNode,
  type LossRule,
  loseUnsynced,
  parentOf,
  partsOf,
} from './memory_disk_nodes.ts';

export type { LossRule } from './memory_disk_nodes.ts';

export interface MemoryDiskOptions {
  /** Limit on the total size of all files. Writes beyond it fail with NO_SPACE. Default: no limit. */
  readonly capacityBytes?: number;
  /** Awaited before each asynchronous operation, to simulate a slow or stuck disk. */
  readonly delay?: (operation: DiskOperation | 'read', path: string) => MaybePromise<void>;
}

/** Hooks that run before each operation. If a hook throws, the operation fails with that error. */
interface DiskObserver {
  operation?(operation: DiskOperation, path: string): void;
  /** `sizeBytes` is the current size of the file. */
  read?(path: string, wantedBytes: number, sizeBytes: number): void;
}

interface HeldFiles {
  readonly refusals: number;
  readonly wait: (ms: number) => Promise<void>;
}

export class MemoryDisk implements Disk, FileHost {
  /** Number of mutating operations so far. */
  operations = 0;
  /** Maximum bytes per simulated system call. Lower it to force short writes. */
  shortWriteBytes = Number.POSITIVE_INFINITY;
  capacityBytes: number;
  /** If true, overwrites also need free space, as on Btrfs and ZFS. */
  copyOnWrite = false;
  /** Incremented on every crash or process exit to invalidate open files. */
  generation = 0;
  /** Number of mutating operations so far, by kind. */
  readonly counts = new Map<DiskOperation, number>();
  readonly delay: MemoryDiskOptions['delay'];
  observer: DiskObserver | undefined;
  #root = new DirectoryNode();
  #down = false;
  #failAt = -1;
  #crashAt = -1;
  #fillAt = -1;
  /** True once the `fillAt` fault has triggered. */
  #filled = false;
  /** The capacity that other programs leave for this disk's files. */
  #leftForFilesBytes = Number.POSITIVE_INFINITY;
  #consumeSpaceAt = { operation: -1, leftBytes: 0 };
  #failWrites = 0;
  #failSyncs = 0;
  #syncError: DiskErrorCode = 'IO';
  #failReads = 0;
  #held: HeldFiles | undefined;
  readonly #locks = new Set<string>();

  constructor(options: MemoryDiskOptions = {}) {
    this.capacityBytes = options.capacityBytes ?? Number.POSITIVE_INFINITY;
    this.delay = options.delay;
  }

  /** Makes the nth next mutating operation (1-based) fail with IO and have no effect. */
  failAt(n: number): void {
    this.#failAt = this.operations + n;
  }

  /** Cuts the power at the nth next mutating operation. It and all later ones fail until `crash`. */
  crashAt(n: number): void {
    this.#crashAt = this.operations + n;
  }

  /** Makes the nth next write fail with IO without writing anything. */
  failWrite(n: number): void {
    this.#failWrites = n;
  }

  /**
   * Makes the nth next file or directory sync fail with `code`. The file's unsynced data is lost at the next
   * crash unless it is written again.
   */
  failSync(n: number, code: DiskErrorCode = 'IO'): void {
    this.#failSyncs = n;
    this.#syncError = code;
  }

  /**
   * Refuses every rename and removal `refusals` times, as a virus scanner would. The disk tries again as the
   * real one does, and pauses with `wait`. Persists across crashes and in forks.
   */
  holdFiles(refusals: number, wait: HeldFiles['wait']): void {
    this.#held = { refusals, wait };
  }

  /** Makes the nth next read or `readFile` fail with IO. */
  failRead(n: number): void {
    this.#failReads = n;
  }

  /**
   * Fills the disk at the nth next mutating operation. Anything that needs space, even a new directory entry,
   * then fails with NO_SPACE until a removal, `crash` or `makeSpace`.
   */
  fillAt(n: number): void {
    this.#fillAt = this.operations + n;
  }

  /** Simulates another program using all free space except `leftBytes`. Persists across crashes. */
  takeSpace(leftBytes = 0): void {
    this.#leftForFilesBytes = this.usedBytes() + leftBytes;
  }

  /** Calls `takeSpace` just before the nth next mutating operation. */
  takeSpaceAt(n: number, leftBytes = 0): void {
    this.#consumeSpaceAt = { operation: this.operations + n, leftBytes };
  }

  /** Frees `bytes` of the space used by the other program, by default all of it. */
  freeSpace(bytes = Number.POSITIVE_INFINITY): void {
    this.#leftForFilesBytes += bytes;
  }

  /** Removes all space limits set by `fillAt`, `takeSpace` and `capacityBytes`. */
  makeSpace(): void {
    this.#fillAt = -1;
    this.#filled = false;
    this.#consumeSpaceAt.operation = -1;
    this.#leftForFilesBytes = Number.POSITIVE_INFINITY;
    this.capacityBytes = Number.POSITIVE_INFINITY;
  }

  /** True from the moment `crashAt` triggers until `crash` is called. */
  get down(): boolean {
    return this.#down;
  }

  /**
   * Simulates power loss. Drops unsynced changes according to `rule`, and clears pending faults, open files
   * and locks. `random` returns a number in [0, 1).
   */
  crash(rule: LossRule, random: () => number): void {
    this.#root = loseUnsynced(this.#root, rule, random);
    this.generation++;
    this.#down = false;
    this.disarm();
    if (this.#filled || this.#fillAt > 0) {
      this.#fillAt = -1;
      this.#filled = false;
      this.capacityBytes = Number.POSITIVE_INFINITY;
    }
    this.#locks.clear();
  }

  /** Simulates a process exit. Invalidates open files and locks. Unsynced data remains, still unsynced. */
  processEnded(): void {
    this.generation++;
    this.#locks.clear();
  }

  /** Cancels injected faults that have not triggered yet. */
  disarm(): void {
    this.#failAt = -1;
    this.#crashAt = -1;
    this.#failWrites = 0;
    this.#failSyncs = 0;
    this.#failReads = 0;
    this.#consumeSpaceAt.operation = -1;
  }

  /**
   * Returns a copy-on-write clone, including unsynced changes but no open files, locks or pending faults.
   * With `instant`, the clone has no `delay`.
   */
  fork(options: { readonly instant?: boolean } = {}): MemoryDisk {
    const slow = this.delay !== undefined && options.instant !== true;
    const copy = new MemoryDisk(slow ? { delay: this.delay } : {});
    copy.capacityBytes = this.capacityBytes;
    copy.shortWriteBytes = this.shortWriteBytes;
    copy.copyOnWrite = this.copyOnWrite;
    copy.#leftForFilesBytes = this.#leftForFilesBytes;
    copy.#held = this.#held;
    copy.#root = this.#root.fork(new Map());
    return copy;
  }

  /** Simulates bit rot by XORing one byte of a file, both on disk and in the page cache. */
  damage(path: string, offset: number, mask: number): void {
    this.#file(path).alter(offset, 1, (bytes) => {
      bytes[0]! ^= mask;
    });
  }

  /**
   * Simulates a misdirected write by copying [from, from + length) over the bytes at `to`, both on disk and
   * in the page cache.
   */
  misdirect(path: string, from: number, to: number, length: number): void {
    const bytes = new Uint8Array(length);
    const file = this.#file(path);
    const count = file.read(bytes, from);
    file.alter(to, count, (place, first) => place.set(bytes.subarray(first, first + place.length)));
  }

  /** Simulates the loss of a file's tail, both on disk and in the page cache. */
  cutShort(path: string, sizeBytes: number): void {
    this.#file(path).cutShort(sizeBytes);
  }

  /** Returns the total size of all files. */
  usedBytes(): number {
    return this.#root.usedBytes(new Set());
  }

  freeBytes(): number {
    const limit = Math.min(this.capacityBytes, this.#leftForFilesBytes);
    return limit === Number.POSITIVE_INFINITY ? limit : Math.max(0, limit - this.usedBytes());
  }

  /** Counts an operation and triggers any injected fault that is due. */
  begin(operation: DiskOperation, path: string): void {
    this.checkUp(path);
    this.observer?.operation?.(operation, path);
    this.operations++;
    this.counts.set(operation, (this.counts.get(operation) ?? 0) + 1);
    if (this.operations === this.#crashAt) {
      this.#down = true;
      this.checkUp(path);
    }
    let fails: DiskErrorCode | undefined = this.operations === this.#failAt ? 'IO' : undefined;
    if (operation === 'write' && this.#failWrites > 0 && --this.#failWrites === 0) fails = 'IO';
    if ((operation === 'sync' || operation === 'syncDirectory') && this.#failSyncs > 0) {
      if (--this.#failSyncs === 0) fails = this.#syncError;
    }
    if (fails !== undefined) throw new DiskError(fails, path, `${path}: ${operation} failed (injected)`);
    this.#applySpaceFaults(operation, path);
  }

  #applySpaceFaults(operation: DiskOperation, path: string): void {
    if (this.operations === this.#fillAt) {
      this.#filled = true;
      this.capacityBytes = this.usedBytes();
    }
    if (this.operations === this.#consumeSpaceAt.operation) this.takeSpace(this.#consumeSpaceAt.leftBytes);
    const isFull = this.#filled || this.#leftForFilesBytes !== Number.POSITIVE_INFINITY;
    const needsSpace = operation === 'create' || operation === 'link' || operation === 'makeDirectory';
    if (isFull && needsSpace && this.freeBytes() === 0)
      throw new DiskError('NO_SPACE', path, `${path}: no space left on device`);
  }

  beginRead(path: string, wantedBytes: number, sizeBytes: number): void {
    this.checkUp(path);
    this.observer?.read?.(path, wantedBytes, sizeBytes);
    if (this.#failReads > 0 && --this.#failReads === 0)
      throw new DiskError('IO', path, `${path}: read failed (injected)`);
  }

  checkUp(path: string): void {
    if (this.#down) throw new DiskError('IO', path, `${path}: the simulated disk is offline`);
  }

  isAt(path: string, node: FileNode): boolean {
    return this.#node(path) === node;
  }

  #node(path: string): FileNode | DirectoryNode | undefined {
    let node: FileNode | DirectoryNode | undefined = this.#root;
    for (const name of partsOf(path)) {
      if (!(node instanceof DirectoryNode)) return undefined;
      node = node.entries.get(name);
    }
    return node;
  }

  #directory(path: string): DirectoryNode {
    const node = this.#node(path);
    if (!(node instanceof DirectoryNode)) throw notFound(path);
    return node;
  }

  #file(path: string): FileNode {
    const node = this.#node(path);
    if (node === undefined) throw notFound(path);
    if (!(node instanceof FileNode)) throw new DiskError('IO', path, `${path}: is a directory`);
    return node;
  }

  /** Waits for the configured delay, and throws if the disk crashed in the meantime. */
  async #pause(operation: DiskOperation | 'read', path: string): Promise<void> {
    if (this.delay === undefined) return;
    const generation = this.generation;
    await this.delay(operation, path);
    if (generation !== this.generation)
      throw new DiskError('IO', path, `${path}: the simulated disk crashed during the operation`);
  }

  /** Waits like `#pause`, and then for the refusals of `holdFiles`. */
  #pauseToUnlink(operation: 'rename' | 'remove', path: string): Promise<void> {
    const paused = this.#pause(operation, path);
    const held = this.#held;
    return held === undefined ? paused : paused.then(() => this.#awaitRelease(held, path));
  }

  async #awaitRelease({ refusals, wait }: HeldFiles, path: string): Promise<void> {
    const { generation } = this;
    const retries = new HeldFileRetries();
    for (let refused = 0; refused < refusals; refused++) {
      let pauseMs: number;
      try {
        pauseMs = retries.pauseAfterMs({ code: 'EPERM' });
      } catch (error) {
        throw new DiskError('PERMISSION', path, `${path}: held by another program (injected)`, error);
      }
      await wait(pauseMs);
      if (generation !== this.generation)
        throw new DiskError('IO', path, `${path}: the simulated disk crashed during the operation`);
    }
  }

  async open(path: string, mode: 'read' | 'create' | 'open'): Promise<DiskFile> {
    await this.#pause(mode === 'read' ? 'read' : 'create', path);
    this.checkUp(path);
    const [parentPath, name] = parentOf(path);
    const parent = this.#directory(parentPath);
    const existing = parent.entries.get(name);
    if (existing !== undefined) {
      if (mode === 'create') throw new DiskError('EXISTS', path, `${path}: already exists`);
      return new MemoryFile(this, path, this.#file(path), mode === 'read');
    }
    if (mode === 'read') throw notFound(path);
    this.begin('create', path);
    const node = new FileNode();
    parent.set(name, node);
    return new MemoryFile(this, path, node, false);
  }

  async readFile(path: string): Promise<Uint8Array> {
    await this.#pause('read', path);
    const node = this.#file(path);
    this.beginRead(path, node.sizeBytes, node.sizeBytes);
    const bytes = new Uint8Array(node.sizeBytes);
    node.read(bytes, 0);
    return bytes;
  }

  async list(path: string): Promise<string[]> {
    this.checkUp(path);
    return [...this.#directory(path).entries.keys()].sort();
  }

  async exists(path: string): Promise<boolean> {
    this.checkUp(path);
    return this.#node(path) !== undefined;
  }

  async makeDirectory(path: string): Promise<void> {
    await this.#pause('makeDirectory', path);
    this.begin('makeDirectory', path);
    let node: DirectoryNode = this.#root;
    for (const name of partsOf(path)) {
      let child = node.entries.get(name);
      if (child === undefined) {
        child = new DirectoryNode();
        node.set(name, child);
      }
      if (!(child instanceof DirectoryNode))
        throw new DiskError('EXISTS', path, `${path}: is a file, not a directory`);
      node = child;
    }
  }

  async rename(from: string, to: string): Promise<void> {
    await this.#pauseToUnlink('rename', from);
    this.begin('rename', from);
    const [fromParent, fromName] = parentOf(from);
    const [toParent, toName] = parentOf(to);
    const node = this.#node(from);
    if (node === undefined) throw notFound(from);
    const source = this.#directory(fromParent);
    const target = this.#directory(toParent);
    if (target.entries.get(toName) === node) return; // POSIX: a no-op for two links to one file.
    if (source === target) {
      source.rename(fromName, toName, node);
    } else {
      target.set(toName, node);
      source.delete(fromName);
    }
  }

  async link(from: string, to: string): Promise<void> {
    await this.#pause('link', to);
    this.begin('link', to);
    const node = this.#node(from);
    if (node === undefined) throw notFound(from);
    if (!(node instanceof FileNode)) throw new DiskError('PERMISSION', from, `${from}: is a directory`);
    const [parentPath, name] = parentOf(to);
    const parent = this.#directory(parentPath);
    if (parent.entries.has(name)) throw new DiskError('EXISTS', to, `${to}: already exists`);
    parent.set(name, node);
  }

  async remove(path: string): Promise<void> {
    await this.#pauseToUnlink('remove', path);
    this.begin('remove', path);
    this.#file(path);
    const [parent, name] = parentOf(path);
    this.#directory(parent).delete(name);
  }

  async removeTree(path: string): Promise<void> {
    await this.#pauseToUnlink('remove', path);
    this.begin('remove', path);
    if (this.#node(path) === undefined) return;
    const [parent, name] = parentOf(path);
    this.#directory(parent).delete(name);
  }

  async syncDirectory(path: string): Promise<void> {
    await this.#pause('syncDirectory', path);
    this.begin('syncDirectory', path);
    this.#directory(path).sync();
  }

  async spaceLeftBytes(path: string): Promise<number> {
    this.checkUp(path);
    return Math.max(0, Math.min(Number.MAX_SAFE_INTEGER, this.freeBytes()));
  }

  async lock(path: string): Promise<{ release(): Promise<void> }> {
    this.checkUp(path);
    this.#directory(path);
    const key = partsOf(path).join('/');
    if (this.#locks.has(key)) {
      throw new OwnLockError('LOCKED', path, `${path} is in use by process ${process.pid} (this one)`);
    }
    this.#locks.add(key);
    const generation = this.generation;
    return {
      release: async () => {
        if (generation === this.generation) this.#locks.delete(key);
      },
    };
  }
}

function notFound(path: string): DiskError {
  return new DiskError('NOT_FOUND', path, `${path}: no such file or directory`);
}

export type DiskOperation =
  'create' | 'write' | 'sync' | 'truncate' | 'makeDirectory' | 'rename' | 'link' | 'remove' | 'syncDirectory';

/** The part of the disk that an open file depends on. */
interface FileHost {
  readonly generation: number;
  readonly down: boolean;
  readonly shortWriteBytes: number;
  readonly copyOnWrite: boolean;
  readonly delay: ((operation: DiskOperation | 'read', path: string) => MaybePromise<void>) | undefined;
  /** Counts a mutating operation and triggers any injected fault that is due. */
  begin(operation: DiskOperation, path: string): void;
  /** Counts a read and triggers any injected read fault that is due. */
  beginRead(path: string, wantedBytes: number, sizeBytes: number): void;
  freeBytes(): number;
  isAt(path: string, node: FileNode): boolean;
}

/**
 * An open file on the in-memory disk.
 *
 * Invariants:
 * - A file that was open during a crash is unusable afterwards.
 * - A write either completes or stops where the free space runs out.
 */
class MemoryFile implements DiskFile {
  readonly path: string;
  readonly #disk: FileHost;
  readonly #node: FileNode;
  readonly #generation: number;
  readonly #readOnly: boolean;
  #closed = false;

  constructor(disk: FileHost, path: string, node: FileNode, readOnly: boolean) {
    this.#disk = disk;
    this.path = path;
    this.#node = node;
    this.#generation = disk.generation;
    this.#readOnly = readOnly;
  }

  #assertOpen(): void {
    if (this.#closed) throw new DiskError('IO', this.path, `${this.path}: the file is closed`);
    if (this.#generation !== this.#disk.generation) {
      throw new DiskError(
        'IO',
        this.path,
        `${this.path}: stale file handle, opened before the simulated disk crashed`,
      );
    }
  }

  #begin(operation: DiskOperation): void {
    this.#assertOpen();
    if (this.#readOnly)
      throw new DiskError('PERMISSION', this.path, `${this.path}: cannot write to a file opened read-only`);
    this.#disk.begin(operation, this.path);
  }

  readSync(target: Uint8Array, offset: number): number {
    this.#assertOpen();
    this.#disk.beginRead(this.path, target.byteLength, this.#node.sizeBytes);
    return this.#node.read(target, offset);
  }

  async read(target: Uint8Array, offset: number): Promise<number> {
    await this.#disk.delay?.('read', this.path);
    return this.readSync(target, offset);
  }

  writeSync(parts: readonly Uint8Array[], offset: number): void {
    this.#begin('write');
    writeFullySync((rest, at) => this.#writeSome(rest, at), parts, offset);
  }

  /** Simulates one system call, which writes as much as `shortWriteBytes` and the free space allow. */
  #writeSome(parts: readonly Uint8Array[], offset: number): number {
    let at = offset;
    let allowed = this.#disk.shortWriteBytes;
    for (const part of parts) {
      const overwritten = this.#disk.copyOnWrite ? 0 : this.#node.sizeBytes - at;
      const availableBytes = overwritten + this.#disk.freeBytes();
      const count = Math.min(part.byteLength, allowed, Math.max(0, availableBytes));
      if (count > 0) this.#node.write(part.subarray(0, count), at);
      at += count;
      allowed -= count;
      if (count < part.byteLength) break;
    }
    if (at === offset) throw new DiskError('NO_SPACE', this.path, `${this.path}: no space left on device`);
    return at - offset;
  }

  async write(parts: readonly Uint8Array[], offset: number): Promise<void> {
    await this.#disk.delay?.('write', this.path);
    this.writeSync(parts, offset);
  }

  async sync(): Promise<void> {
    await this.#disk.delay?.('sync', this.path);
    this.syncSync();
  }

  syncSync(): void {
    this.#assertOpen();
    try {
      this.#disk.begin('sync', this.path);
    } catch (error) {
      // As on Linux, a failed fsync marks the pages clean. They stay readable, but no later fsync writes
      // them.
      if (!this.#disk.down) this.#node.abandonChanges();
      throw error;
    }
    this.#node.sync();
  }

  async truncate(sizeBytes: number): Promise<void> {
    await this.#disk.delay?.('truncate', this.path);
    this.#begin('truncate');
    const extra = sizeBytes - this.#node.sizeBytes;
    if (extra > this.#disk.freeBytes()) {
      throw new DiskError('NO_SPACE', this.path, `${this.path}: no space left on device`);
    }
    this.#node.truncate(sizeBytes);
  }

  sizeBytes(): number {
    this.#assertOpen();
    return this.#node.sizeBytes;
  }

  async sizeAtPath(): Promise<number | undefined> {
    return this.#disk.isAt(this.path, this.#node) ? this.sizeBytes() : undefined;
  }

  async close(): Promise<void> {
    this.#closed = true;
  }
}
