/**
 * Presents the chunks of an arriving snapshot as a file that is read once, so that it needs no disk space.
 *
 * Invariants:
 * - A read never starts before the previous one.
 * - A sender that awaits `wantsMore` stays within a chunk of the reader, and `MAX_AHEAD_BYTES` more after
 *   `readAhead`.
 */
import { KvError } from '../../foundation/errors.ts';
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
  /** The offset of the next chunk. */
  receivedBytes = 0;
  /** The end of the furthest read. */
  wantedBytes = 0;
  readonly #chunks: Uint8Array[] = [];
  /** The offset of the first of `#chunks`. */
  #start = 0;
  #aheadBytes = 0;
  #aborted: KvError | undefined;
  readonly #waiters: (() => void)[] = [];

  constructor(key: SnapshotKey) {
    this.key = key;
    this.path = `the incoming snapshot at index ${key.index}`;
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
    this.#chunks.push(new Uint8Array(data));
    this.receivedBytes += data.length;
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
  async read(target: Uint8Array, offset: number): Promise<number> {
    const end = Math.min(offset + target.length, this.key.sizeBytes);
    this.wantedBytes = Math.max(this.wantedBytes, end);
    this.#wake();
    await this.#until(() => this.receivedBytes >= end);
    this.throwIfAborted();
    while (this.#chunks.length > 0 && this.#start + this.#chunks[0]!.length <= offset)
      this.#start += this.#chunks.shift()!.length;
    let at = this.#start;
    for (const chunk of this.#chunks) {
      if (at >= end) break;
      target.set(chunk.subarray(Math.max(0, offset - at), end - at), Math.max(0, at - offset));
      at += chunk.length;
    }
    return Math.max(0, end - offset);
  }

  abort(reason: string): void {
    this.#aborted ??= new KvError('CLOSED', `snapshot transfer aborted: ${reason}`);
    this.#wake();
  }

  throwIfAborted(): void {
    if (this.#aborted !== undefined) throw this.#aborted;
  }

  async close(): Promise<void> {
    this.#chunks.length = 0;
  }

  async #until(condition: () => boolean): Promise<void> {
    while (!this.isAborted && !condition()) await new Promise<void>((wake) => this.#waiters.push(wake));
  }

  #wake(): void {
    for (const wake of this.#waiters.splice(0)) wake();
  }
}
