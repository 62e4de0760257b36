/**
 * An open file on the in-memory disk. See memory_disk.ts for the loss and failure model.
 *
 * Invariants:
 * - A file that was open during a crash is unusable afterwards.
 * - A write either completes or stops where the free space runs out.
 */

import type { MaybePromise } from '../../foundation/record.ts';
import { DiskError, type DiskFile } from './disk.ts';
import { writeFullySync } from './gathered_write.ts';
import type { FileNode } from './memory_disk_nodes.ts';

export type DiskOperation =
  | 'create'
  | 'write'
  | 'sync'
  | 'truncate'
  | 'makeDirectory'
  | 'rename'
  | 'link'
  | 'remove'
  | 'syncDirectory';

/** The part of the disk that an open file depends on. */
export interface FileHost {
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

export class MemoryFile implements DiskFile {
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
      throw new DiskError('IO', this.path, `${this.path}: the file was open when the disk crashed`);
    }
  }

  #begin(operation: DiskOperation): void {
    this.#assertOpen();
    if (this.#readOnly) throw new DiskError('PERMISSION', this.path, `${this.path}: opened for reading only`);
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
