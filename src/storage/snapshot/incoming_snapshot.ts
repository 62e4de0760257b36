/**
 * Presents the chunks of an arriving snapshot as a file that is read once, so that it needs no disk space.
 *
 * Invariants:
 * - A read never starts before the previous one.
 * - A sender that awaits `wantsMore` stays within a chunk of the reader, and `MAX_AHEAD_BYTES` more after
 *   `readAhead`.
 */

import { KvError } from '../../foundation/errors.ts';
import { ChunkWindow } from './chunk_window.ts';
import type { SnapshotFile } from './snapshot_reader.ts';

const MAX_AHEAD_BYTES = 4 * 1024 * 1024;

export interface SnapshotKey {
  readonly index: number;
  readonly term: number;
  readonly sizeBytes: number;
}

export class IncomingSnapshot implements SnapshotFile {
  readonly key: SnapshotKey;
  readonly path: string;
  /** The end of the furthest read. */
  wantedBytes = 0;
  readonly #window = new ChunkWindow();
  #aheadBytes = 0;
  #aborted: KvError | undefined;
  readonly #waiters: (() => void)[] = [];

  constructor(key: SnapshotKey) {
    this.key = key;
    this.path = `the incoming snapshot at index ${key.index}`;
  }

  /** The offset of the next chunk. */
  get receivedBytes(): number {
    return this.#window.end;
  }

  get isAborted(): boolean {
    return this.#aborted !== undefined;
  }

  get isComplete(): boolean {
    return this.receivedBytes === this.key.sizeBytes;
  }

  sizeBytes(): number {
    return this.key.sizeBytes;
  }

  /**
   * Copies a chunk, or ignores it unless it starts at `receivedBytes`.
   * @throws KvError PROTOCOL if it exceeds the snapshot
   */
  add(offset: number, data: Uint8Array): void {
    if (offset + data.length > this.key.sizeBytes)
      throw new KvError(
        'PROTOCOL',
        `a snapshot chunk of ${data.length} bytes at offset ${offset} is outside the snapshot of ${this.key.sizeBytes} bytes`,
      );
    if (offset !== this.receivedBytes || data.length === 0 || this.isAborted) return;
    this.#window.add(new Uint8Array(data));
    this.#wake();
  }

  readAhead(): void {
    this.#aheadBytes = MAX_AHEAD_BYTES;
    this.#wake();
  }

  /** Waits until the reader is not far behind. Returns false once aborted. */
  async wantsMore(): Promise<boolean> {
    await this.#until(() => this.receivedBytes < this.wantedBytes + this.#aheadBytes);
    return !this.isAborted;
  }

  /** @throws KvError CLOSED once aborted */
  async bytesAt(offset: number, length: number): Promise<Uint8Array> {
    const end = Math.min(offset + length, this.key.sizeBytes);
    this.wantedBytes = Math.max(this.wantedBytes, end);
    this.#wake();
    await this.#until(() => this.receivedBytes >= end);
    this.throwIfAborted();
    return this.#window.bytesAt(offset, length);
  }

  abort(reason: string): void {
    this.#aborted ??= new KvError('CLOSED', `snapshot transfer aborted: ${reason}`);
    this.#wake();
  }

  throwIfAborted(): void {
    if (this.#aborted !== undefined) throw this.#aborted;
  }

  async close(): Promise<void> {
    this.#window.clear();
  }

  async #until(condition: () => boolean): Promise<void> {
    while (!this.isAborted && !condition()) await new Promise<void>((wake) => this.#waiters.push(wake));
  }

  #wake(): void {
    for (const wake of this.#waiters.splice(0)) wake();
  }
}
