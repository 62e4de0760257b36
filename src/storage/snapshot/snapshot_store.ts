/**
 * Stores a node's snapshots: finished ones to send to other nodes, and the incoming one.
 *
 *     snapshot-I-T.kvsnap   finished (snapshot_format.ts); index I and term T as 16 decimal digits
 *     *.tmp                 unfinished
 *     incoming-I-T-S        partly received
 *
 * Invariants:
 * - A file gets its final name only after it is fully durable.
 * - Idle snapshots are deleted, because each is a full copy of the store.
 * - Up to `MAX_OLDER_SNAPSHOTS` older snapshots are kept if they were read recently, so that running
 *   transfers can finish.
 * - Opening removes all but the newest snapshot, and that one too if it is corrupt, so it cannot block
 *   startup.
 * - If a transfer restarts from offset 0, the snapshot is verified and deleted if corrupt. Otherwise it would
 *   be resent forever.
 */
import { isCorruptionError, KvError } from '../../foundation/errors.ts';
import { type Disk, DiskError, type DiskFile, makeDurableDirectory } from '../disk/disk.ts';
import { SerialLock } from '../serial_lock.ts';
import type { TreeSnapshot } from '../tree.ts';
import { openSnapshot, type SnapshotReader, verifyBlocks } from './snapshot_reader.ts';
import { endsSyncStep, writeSnapshot } from './snapshot_writer.ts';

const NAME = /^snapshot-(\d{16})-(\d{16})\.kvsnap$/;
const PAGE_BYTES = 256 * 1024;
const MAX_OLDER_SNAPSHOTS = 2;
/**
 * Number of `sweep` calls after which an unused snapshot or claim expires. The lower limit applies when disk
 * space is low.
 */
const MAX_IDLE_ROUNDS = 60;
const LOW_SPACE_IDLE_ROUNDS = 10;

/** Metadata of a finished snapshot. */
export interface SnapshotFile {
  readonly path: string;
  readonly index: number;
  readonly term: number;
  readonly sizeBytes: number;
  /** The serialized state machine state as of `index`. */
  readonly state: Uint8Array;
}

/** Keeps a snapshot available to one reader until released. Expires if the reader stays idle. */
export interface SnapshotClaim {
  /** Works like `SnapshotStore.readSync`. */
  read(offset: number, maxBytes: number): Uint8Array | undefined;
  release(): void;
}

interface OpenSnapshot extends SnapshotFile {
  readonly file: DiskFile;
  /** Claims by readers in this process, each with its number of idle sweeps. */
  readonly claims: Map<SnapshotClaim, number>;
  /** Number of sweeps since the last `readSync`. */
  idleRounds: number;
  /** True if `readSync` has read this snapshot since the newest one was published. */
  read: boolean;
  /** Number of reads at offset 0. */
  readsFromStart: number;
  /** The whole file is verified when `readsFromStart` reaches this count. */
  checkAt: number;
}

interface SnapshotStoreOptions {
  readonly disk: Disk;
  /** A directory dedicated to snapshots. It is created if missing. */
  readonly path: string;
}

export class SnapshotStore {
  readonly #disk: Disk;
  readonly #path: string;
  /** Oldest first. */
  #snapshots: OpenSnapshot[] = [];
  readonly #incoming: IncomingSnapshot;
  readonly #lock = new SerialLock();
  #closed = false;
  /**
   * Called with the error when an unreadable snapshot is discarded or a deletion fails. Set by the owner for
   * logging.
   */
  onDiscarded: (error: unknown) => void = () => undefined;

  private constructor(disk: Disk, path: string, incoming: IncomingSnapshot) {
    this.#disk = disk;
    this.#path = path;
    this.#incoming = incoming;
  }

  /** @throws DiskError */
  static async open(options: SnapshotStoreOptions): Promise<SnapshotStore> {
    const { disk, path } = options;
    await makeDurableDirectory(disk, path);
    const names = await disk.list(path);
    const newest = names
      .filter((name) => NAME.test(name))
      .sort()
      .pop();
    const incoming = await IncomingSnapshot.open(disk, path, names);
    for (const name of names)
      if (name !== newest && (NAME.test(name) || name.endsWith('.tmp'))) await disk.remove(`${path}/${name}`);
    const store = new SnapshotStore(disk, path, incoming);
    if (newest !== undefined) await store.#loadOrRemove(`${path}/${newest}`);
    return store;
  }

  /** The newest finished snapshot. */
  latest(): SnapshotFile | undefined {
    return this.#snapshots.at(-1);
  }

  /**
   * Writes a tree view to a snapshot file, unless one exists at its index or later. Does not release the
   * view.
   * @throws KvError NO_SPACE, CLOSED; DiskError
   */
  create(view: TreeSnapshot): Promise<SnapshotFile> {
    return this.#exclusive(async () => {
      const { applied } = view;
      const latest = this.latest();
      if (latest !== undefined && latest.index >= applied.index) return latest;
      const path = this.#pathOf(applied.index, applied.term);
      if (await this.#disk.exists(`${path}.tmp`)) await this.#disk.remove(`${path}.tmp`);
      await writeSnapshot(this.#disk, `${path}.tmp`, applied, () => {
        this.#assertOpen();
        return view.next(PAGE_BYTES);
      });
      return this.#publish(`${path}.tmp`, path);
    });
  }

  /** Reads a snapshot's content. @throws KvError NOT_FOUND, CORRUPT; DiskError */
  async open(index: number): Promise<SnapshotReader> {
    const snapshot = this.#find(index);
    if (snapshot === undefined) throw new KvError('NOT_FOUND', `there is no snapshot at index ${index}`);
    return openSnapshot(this.#disk, snapshot.path);
  }

  /**
   * Reads up to `maxBytes` at `offset` from the snapshot at `index`. Returns undefined if that snapshot no
   * longer exists.
   */
  readSync(index: number, offset: number, maxBytes: number): Uint8Array | undefined {
    const snapshot = this.#find(index);
    if (snapshot === undefined) return undefined;
    snapshot.read = true;
    snapshot.idleRounds = 0;
    if (offset === 0 && ++snapshot.readsFromStart >= snapshot.checkAt) this.#verifyInBackground(snapshot);
    return readPart(snapshot, offset, maxBytes);
  }

  /**
   * Claims a snapshot for a reader in this process, or returns undefined if there is none at `index`.
   * Releasing the last claim deletes the snapshot unless other nodes are reading it.
   */
  claim(index: number): SnapshotClaim | undefined {
    const snapshot = this.#find(index);
    if (snapshot === undefined) return undefined;
    const claim: SnapshotClaim = {
      read: (offset, maxBytes) => {
        if (!snapshot.claims.has(claim) || !this.#snapshots.includes(snapshot)) return undefined;
        snapshot.claims.set(claim, 0);
        return readPart(snapshot, offset, maxBytes);
      },
      release: () => {
        if (snapshot.claims.delete(claim) && snapshot.claims.size === 0 && !snapshot.read)
          this.#drop(snapshot);
      },
    };
    snapshot.claims.set(claim, 0);
    return claim;
  }

  /** Expires idle claims and deletes idle snapshots. Call this once a second. */
  sweep(lowOnSpace: boolean): void {
    const maxRounds = lowOnSpace ? LOW_SPACE_IDLE_ROUNDS : MAX_IDLE_ROUNDS;
    for (const snapshot of this.#snapshots) {
      for (const [claim, rounds] of snapshot.claims) {
        if (rounds < maxRounds) snapshot.claims.set(claim, rounds + 1);
        else snapshot.claims.delete(claim);
      }
      if (snapshot.claims.size === 0 && ++snapshot.idleRounds > maxRounds) this.#drop(snapshot);
    }
  }

  /**
   * Stores a chunk of an incoming snapshot in the background. Ignores it unless it starts at the expected
   * offset. A different `key` restarts the transfer.
   * @returns The next expected offset. When that equals the snapshot's size, call `finishIncoming`.
   * @throws KvError PROTOCOL if the chunk exceeds the snapshot's size, NO_SPACE if an earlier chunk could not
   * be written; DiskError
   */
  receive(key: SnapshotKey, offset: number, data: Uint8Array): number {
    this.#assertOpen();
    return this.#incoming.receive(key, offset, data);
  }

  /**
   * Verifies the incoming snapshot and publishes it as the newest one.
   * @throws KvError NO_SPACE, or CORRUPT if it is damaged or does not match its key. It is then discarded and
   * must be resent.
   */
  finishIncoming(): Promise<SnapshotFile> {
    return this.#exclusive(async () => {
      const { key, path } = await this.#incoming.finish();
      try {
        const file = await this.#publish(path, this.#pathOf(key.index, key.term));
        this.#incoming.markPublished();
        return file;
      } catch (error) {
        await this.#incoming.discard();
        throw error;
      }
    });
  }

  async close(): Promise<void> {
    if (this.#closed) return;
    this.#closed = true;
    await this.#lock.run(async () => {
      await this.#incoming.close();
      for (const snapshot of this.#snapshots.splice(0)) await snapshot.file.close();
    });
  }

  #exclusive<T>(work: () => Promise<T>): Promise<T> {
    return this.#lock.run(async () => {
      this.#assertOpen();
      try {
        return await work();
      } catch (error) {
        if (!(error instanceof DiskError && error.code === 'NO_SPACE')) throw error;
        throw new KvError('NO_SPACE', 'no space left for a snapshot', { cause: error });
      }
    });
  }

  #assertOpen(): void {
    if (this.#closed) throw new KvError('CLOSED', 'the snapshot store is closed');
  }

  #find(index: number): OpenSnapshot | undefined {
    return this.#snapshots.find((snapshot) => snapshot.index === index);
  }

  #pathOf(index: number, term: number): string {
    return `${this.#path}/snapshot-${String(index).padStart(16, '0')}-${String(term).padStart(16, '0')}.kvsnap`;
  }

  /**
   * Verifies a snapshot in the background. Backs off exponentially, because offset 0 is also reread while a
   * response is still in flight.
   */
  #verifyInBackground(snapshot: OpenSnapshot): void {
    snapshot.checkAt = Number.POSITIVE_INFINITY;
    this.#check(snapshot).then(
      () => {
        snapshot.checkAt = 2 * snapshot.readsFromStart;
      },
      (error: unknown) => this.#discard(snapshot, error),
    );
  }

  async #check(snapshot: OpenSnapshot): Promise<void> {
    const reader = await openSnapshot(this.#disk, snapshot.path);
    try {
      await verifyBlocks(reader);
    } finally {
      await reader.close();
    }
  }

  #discard(snapshot: OpenSnapshot, reason: unknown): void {
    if (this.#snapshots.includes(snapshot)) this.onDiscarded(reason);
    this.#drop(snapshot);
  }

  /** Makes a snapshot unavailable immediately and deletes its file in the background. */
  #drop(snapshot: OpenSnapshot): void {
    if (!this.#snapshots.includes(snapshot)) return;
    this.#snapshots = this.#snapshots.filter((other) => other !== snapshot);
    this.#lock
      .run(async () => {
        await snapshot.file.close();
        await this.#disk.remove(snapshot.path);
      })
      .catch((error: unknown) => this.onDiscarded(error));
  }

  /** Renames a complete file to its final name and deletes unused older snapshots. */
  async #publish(from: string, path: string): Promise<SnapshotFile> {
    await this.#disk.rename(from, path);
    await this.#disk.syncDirectory(this.#path);
    const replaced = this.#snapshots.find((snapshot) => snapshot.path === path);
    if (replaced !== undefined) {
      this.#snapshots = this.#snapshots.filter((snapshot) => snapshot !== replaced);
      await replaced.file.close();
    }
    const newest = await this.#load(path);
    const older = this.#snapshots.filter((snapshot) => snapshot !== newest);
    const retained = older
      .filter((snapshot) => snapshot.read || snapshot.claims.size > 0)
      .slice(-MAX_OLDER_SNAPSHOTS);
    this.#snapshots = [...retained, newest];
    for (const snapshot of retained) snapshot.read = false;
    for (const snapshot of older) {
      if (retained.includes(snapshot)) continue;
      await snapshot.file.close();
      await this.#disk.remove(snapshot.path);
    }
    return newest;
  }

  /**
   * Opens a snapshot found at startup. Deletes it if it is corrupt, and ignores it if a newer release wrote
   * it.
   */
  async #loadOrRemove(path: string): Promise<void> {
    try {
      await this.#load(path);
    } catch (error) {
      if (isCorruptionError(error)) {
        await this.#disk.remove(path);
        // Without this sync, the file could reappear after a power loss.
        await this.#disk.syncDirectory(this.#path);
      } else if (!(error instanceof KvError && error.code === 'UNSUPPORTED_VERSION')) throw error;
    }
  }

  async #load(path: string): Promise<OpenSnapshot> {
    const reader = await openSnapshot(this.#disk, path);
    await reader.close();
    const { index, term, state } = reader.applied;
    const file = await this.#disk.open(path, 'read');
    const snapshot: OpenSnapshot = {
      path,
      index,
      term,
      sizeBytes: reader.sizeBytes,
      state,
      file,
      claims: new Map(),
      idleRounds: 0,
      read: false,
      readsFromStart: 0,
      checkAt: 2,
    };
    this.#snapshots.push(snapshot);
    return snapshot;
  }
}

function readPart({ file, sizeBytes }: OpenSnapshot, offset: number, maxBytes: number): Uint8Array {
  const bytes = new Uint8Array(Math.max(0, Math.min(maxBytes, sizeBytes - offset)));
  return bytes.length === 0 ? bytes : bytes.subarray(0, file.readSync(bytes, offset));
}

const INCOMING_NAME = /^incoming-(\d{1,16})-(\d{1,16})-(\d{1,16})$/;
const MAX_PENDING_BYTES = 16 * 1024 * 1024;

/** Identifies a snapshot that a leader sends. */
export interface SnapshotKey {
  readonly index: number;
  readonly term: number;
  readonly sizeBytes: number;
}

/**
 * Stores an incoming snapshot chunk by chunk, so that a transfer can resume, even after a restart.
 *
 *     incoming-I-T-S   the received prefix of the snapshot with index I, term T and size S
 *
 * Invariants:
 * - There is at most one incoming snapshot, and its file length equals the bytes written.
 * - At most MAX_PENDING_BYTES are buffered. Further chunks are ignored, and the sender resends them.
 * - The content is untrusted until `finish` verifies all of it, which also detects bytes lost in a crash.
 */
class IncomingSnapshot {
  readonly #disk: Disk;
  readonly #directory: string;
  #key: SnapshotKey | undefined;
  #nextOffset = 0;
  #file: DiskFile | undefined;
  #pendingBytes = 0;
  #writes: Promise<void> = Promise.resolve();
  #failure: unknown;

  private constructor(disk: Disk, directory: string) {
    this.#disk = disk;
    this.#directory = directory;
  }

  /**
   * Resumes the partial snapshot among the directory entries `names`. If a crash left several, removes them
   * all.
   */
  static async open(disk: Disk, directory: string, names: readonly string[]): Promise<IncomingSnapshot> {
    const incoming = new IncomingSnapshot(disk, directory);
    const found = names.filter((name) => INCOMING_NAME.test(name));
    const match = found.length === 1 ? INCOMING_NAME.exec(found[0]!) : null;
    if (match === null) {
      for (const name of found) await disk.remove(`${directory}/${name}`);
      return incoming;
    }
    const [index, term, sizeBytes] = match.slice(1).map(Number) as [number, number, number];
    const file = await disk.open(`${directory}/${found[0]}`, 'open');
    if (file.sizeBytes() > sizeBytes) await file.truncate(0);
    incoming.#key = { index, term, sizeBytes };
    incoming.#nextOffset = file.sizeBytes();
    incoming.#file = file;
    return incoming;
  }

  receive(key: SnapshotKey, offset: number, data: Uint8Array): number {
    this.#checkChunk(key, offset, data);
    if (this.#failure !== undefined) {
      const failure = this.#failure;
      this.#startOver(undefined);
      throw failure;
    }
    if (!this.#isCurrent(key)) this.#startOver(key);
    if (offset !== this.#nextOffset || data.length === 0) return this.#nextOffset;
    if (this.#pendingBytes + data.length > MAX_PENDING_BYTES && this.#pendingBytes > 0)
      return this.#nextOffset;
    const bytes = new Uint8Array(data);
    this.#pendingBytes += bytes.length;
    this.#nextOffset += bytes.length;
    this.#enqueue(async () => {
      try {
        // Skip writes after a failure, so that the file length never covers a gap.
        if (this.#failure !== undefined) return;
        await this.#file?.write([bytes], offset);
        if (endsSyncStep(offset + bytes.length, bytes.length)) await this.#file?.sync();
      } finally {
        this.#pendingBytes -= bytes.length;
      }
    });
    return this.#nextOffset;
  }

  /**
   * Waits for pending writes, then syncs and verifies the whole file.
   * @throws KvError CORRUPT if it is invalid, which restarts the transfer, or INVALID_ARGUMENT if it is
   * incomplete.
   */
  async finish(): Promise<{ key: SnapshotKey; path: string }> {
    const key = this.#key;
    await this.#writes;
    if (this.#failure !== undefined) {
      const failure = this.#failure;
      await this.discard();
      throw failure;
    }
    if (key === undefined || this.#nextOffset !== key.sizeBytes || this.#file === undefined)
      throw new KvError('INVALID_ARGUMENT', 'cannot finish receiving a snapshot: the transfer is incomplete');
    const path = this.#pathOf(key);
    try {
      await this.#file.sync();
      await this.#verify(key, path);
    } catch (error) {
      await this.discard();
      throw error;
    }
    await this.#file.close();
    this.#file = undefined;
    return { key, path };
  }

  /** Resets the state after the caller has renamed the finished file. */
  markPublished(): void {
    this.#key = undefined;
    this.#nextOffset = 0;
  }

  /** Deletes the received data, so that the transfer restarts from the beginning. */
  async discard(): Promise<void> {
    this.#startOver(undefined);
    await this.#writes;
  }

  async close(): Promise<void> {
    await this.#writes;
    await this.#file?.close();
    this.#file = undefined;
  }

  #checkChunk(key: SnapshotKey, offset: number, data: Uint8Array): void {
    const numbers = [key.index, key.term, key.sizeBytes, offset];
    if (
      !numbers.every((number) => Number.isSafeInteger(number) && number >= 0) ||
      offset + data.length > key.sizeBytes
    )
      throw new KvError(
        'PROTOCOL',
        `a snapshot chunk of ${data.length} bytes at offset ${offset} is outside the snapshot of ${key.sizeBytes} bytes`,
      );
  }

  #isCurrent(key: SnapshotKey): boolean {
    const current = this.#key;
    return current?.index === key.index && current.term === key.term && current.sizeBytes === key.sizeBytes;
  }

  /** Discards the current transfer, and starts a new one if `key` is set. */
  #startOver(key: SnapshotKey | undefined): void {
    const old = this.#key;
    this.#key = key;
    this.#nextOffset = 0;
    this.#failure = undefined;
    this.#enqueue(async () => {
      await this.#file?.close();
      this.#file = undefined;
      if (old !== undefined && (await this.#disk.exists(this.#pathOf(old))))
        await this.#disk.remove(this.#pathOf(old));
      if (key !== undefined) this.#file = await this.#disk.open(this.#pathOf(key), 'open');
    });
  }

  #enqueue(work: () => Promise<void>): void {
    this.#writes = this.#writes.then(work).catch((error: unknown) => {
      const isFull = error instanceof DiskError && error.code === 'NO_SPACE';
      this.#failure ??= isFull
        ? new KvError('NO_SPACE', 'no space left for an incoming snapshot', { cause: error })
        : error;
    });
  }

  async #verify(key: SnapshotKey, path: string): Promise<void> {
    const reader = await openSnapshot(this.#disk, path);
    try {
      const { applied, sizeBytes } = reader;
      if (applied.index !== key.index || applied.term !== key.term || sizeBytes !== key.sizeBytes)
        throw new KvError(
          'CORRUPT',
          `${path}: the received snapshot (index ${applied.index}) does not match the announced index, term or size`,
          {
            details: { file: path, offset: 0 },
          },
        );
      await verifyBlocks(reader);
    } finally {
      await reader.close();
    }
  }

  #pathOf(key: SnapshotKey): string {
    return `${this.#directory}/incoming-${key.index}-${key.term}-${key.sizeBytes}`;
  }
}
