/**
 * Creates, keeps and drops the snapshots that this node sends to followers, to peers in repair and to
 * clients. A snapshot is no file: it pins the tree's tables and is encoded as it is read
 * (outgoing_snapshot.ts).
 *
 * For example, when Raft wants a snapshot for a follower, `createInBackground` flushes, pins the tables and
 * measures the snapshot's size. Raft then finds it with `latest` and takes its chunks with `read`. `sweep`
 * drops it once it is idle, because pinned tables keep their disk space even after a merge has replaced them.
 *
 * Invariants:
 * - At most one snapshot is being created at a time, and none while an install or a repair leaves the local
 *   state incomplete.
 * - While disk space is low, a snapshot that pins a replaced table is dropped.
 * - Only peers get the secret that signs tokens.
 */

import { hasCode, isCorruptionError, KvError } from '../../foundation/errors.ts';
import { ByteSemaphore } from '../../foundation/pacing/byte_semaphore.ts';
import type { SnapshotMeta, SnapshotSource } from '../../raft/types.ts';
import { stateWithoutSecret } from '../../security/withheld_secret.ts';
import { OutgoingSnapshot, type SnapshotClaim } from '../../storage/snapshot/outgoing_snapshot.ts';
import { decodeNodeState } from '../node_state.ts';
import type { SnapshotHost } from './snapshot_host.ts';
import { SnapshotInstaller } from './snapshot_installer.ts';

/** Up to this many snapshots are kept, so that a new one does not end the transfers of older ones. */
const MAX_SNAPSHOTS = 3;
/**
 * Memory limits for clients' snapshot downloads, as fractions of the node's memory budget. This memory comes
 * on top of the budget. `CLAIMS_SHARE` is for encoding the snapshots, and `CHUNKS_SHARE` is for the one chunk
 * that each download holds.
 */
const CLAIMS_SHARE = 1 / 4;
const CHUNKS_SHARE = 1 / 8;

const redactState = (state: Uint8Array): Uint8Array =>
  stateWithoutSecret(state, decodeNodeState(state).kv.auth);

export class Snapshots implements SnapshotSource {
  readonly installer: SnapshotInstaller;
  /**
   * Limits the memory for the chunks of clients' snapshot downloads. Each download holds one chunk until its
   * client reads it, which can take any length of time.
   */
  readonly chunkMemory: ByteSemaphore;
  readonly #host: SnapshotHost;
  readonly #claimMemory: ByteSemaphore;
  /**
   * The outgoing snapshots, oldest first. A snapshot gets its entry in `#metas` once its size has been
   * measured. Only the newest can still lack that entry.
   */
  #snapshots: OutgoingSnapshot[] = [];
  readonly #metas = new WeakMap<OutgoingSnapshot, SnapshotMeta>();
  /** The size of the tree when each snapshot pinned it. */
  readonly #treeBytes = new WeakMap<OutgoingSnapshot, number>();
  #creating: Promise<OutgoingSnapshot> | undefined;

  constructor(host: SnapshotHost) {
    this.#host = host;
    const { memory } = host.storage;
    const { memoryBytes } = memory.plan;
    this.#claimMemory = new ByteSemaphore(memoryBytes * CLAIMS_SHARE);
    this.chunkMemory = new ByteSemaphore(memoryBytes * CHUNKS_SHARE);
    const heldBytes = (): number => this.#claimMemory.heldBytes + this.chunkMemory.heldBytes;
    memory.track('snapshots', Math.floor(memoryBytes * (CLAIMS_SHARE + CHUNKS_SHARE)), heldBytes);
    this.installer = new SnapshotInstaller(host, () => this.#dropAll());
  }

  /** True while a snapshot is received and installed. Nothing is applied or flushed then. */
  get installing(): boolean {
    return this.installer.isActive;
  }

  get isSending(): boolean {
    return this.#snapshots.some(({ isBeingSent }) => isBeingSent);
  }

  /**
   * A follower that installs a snapshot then needs the log entries after it, so the log must be kept after
   * this index. It is the index of the oldest snapshot being sent or, if none is being sent, of the newest
   * snapshot. 0 if there is no snapshot.
   */
  get neededIndex(): number {
    return (this.#snapshots.find(({ isBeingSent }) => isBeingSent) ?? this.find())?.applied.index ?? 0;
  }

  /**
   * Returns the progress of snapshot transfers to peers: the bytes sent since the last call, and the most
   * bytes that any transfer has left to send.
   */
  takeProgress(): { sentBytes: number; unsentBytes: number } {
    const progress = { sentBytes: 0, unsentBytes: 0 };
    for (const snapshot of this.#snapshots) {
      progress.sentBytes += snapshot.sentBytes;
      progress.unsentBytes = Math.max(progress.unsentBytes, snapshot.unsentBytes);
      snapshot.sentBytes = 0;
    }
    return progress;
  }

  /** The number of snapshots installed since startup. */
  get installedCount(): number {
    return this.installer.installedCount;
  }

  close(): void {
    this.installer.close();
    this.#dropAll();
  }

  latest(): SnapshotMeta | undefined {
    const snapshot = this.find();
    return snapshot === undefined ? undefined : this.#metas.get(snapshot);
  }

  /** Returns the readable snapshot at `index`, or by default the newest. */
  find(index?: number): OutgoingSnapshot | undefined {
    return this.#snapshots.findLast(
      (one) => !one.isDropped && this.#metas.has(one) && (index === undefined || one.applied.index === index),
    );
  }

  read(index: number, offset: number, maxBytes: number): Uint8Array | undefined {
    return this.find(index)?.readNow(offset, maxBytes);
  }

  /** Drops every outgoing snapshot, which releases the tables that it pins. Its readers must start again. */
  #dropAll(): void {
    for (const snapshot of this.#snapshots) snapshot.drop();
  }

  /** Drops the snapshots that cost disk space, because they pin tables that the tree has replaced. */
  freeSpace(): void {
    for (const snapshot of this.#snapshots) if (snapshot.keepsDeletedFiles) snapshot.drop();
  }

  /**
   * Drops the snapshots that keep replaced tables on disk, unless they are being read. Returns true if a
   * snapshot that is being read still keeps replaced tables.
   */
  dropUnread(): boolean {
    const costly = this.#snapshots.filter((one) => !one.isDropped && one.keepsDeletedFiles);
    for (const snapshot of costly) if (snapshot.isUnread) snapshot.drop();
    return costly.some(({ isDropped }) => !isDropped);
  }

  /** Ends idle transfers, and drops idle snapshots. */
  sweep(elapsedMs: number, isLowOnSpace: boolean): void {
    this.installer.sweep(elapsedMs);
    if (isLowOnSpace) this.freeSpace();
    const { applier, engine } = this.#host;
    for (const one of this.#snapshots) {
      one.sweep(elapsedMs, one.applied.index < applier.appliedIndex);
      // After a large delete it pins most of the disk, and its receiver would get a much smaller one instead.
      if (one.isUnread && 2 * engine.stats().tree.sizeBytes < this.#treeBytes.get(one)!) one.drop();
    }
    this.#snapshots = this.#snapshots.filter(({ isDropped }) => !isDropped);
  }

  /** Starts creating a snapshot of the current state for a peer, unless one is already in progress. */
  createInBackground(): void {
    if (this.#creating !== undefined || !this.#isComplete) return;
    this.#create(this.#host.raft.role === 'leader').then(
      (snapshot) => snapshot.touch(),
      (error: unknown) => {
        // Do not stop the node if it lacks disk space or cannot create a snapshot right now: the peer's next
        // request tries again. Do not stop it for corruption either, which `#create` has already reported for
        // repair.
        const isPassing = error instanceof KvError && ['NO_SPACE', 'UNAVAILABLE'].includes(error.code);
        if (!isPassing && !isCorruptionError(error)) this.#host.fail(error);
      },
    );
  }

  /**
   * Takes a snapshot of the current state, or joins one being created that is as new, and holds it for a
   * reader in this process.
   * @throws KvError UNAVAILABLE while this node installs a snapshot or waits for one; NO_SPACE, CORRUPT
   */
  async claim(): Promise<{ sizeBytes: number; state: Uint8Array; claim: SnapshotClaim }> {
    const { appliedIndex } = this.#host.applier;
    for (let isJoined = this.#creating !== undefined; ; isJoined = false) {
      const snapshot = await this.#create();
      const { sizeBytes, applied } = snapshot;
      if (snapshot.acceptsReaders && !(isJoined && applied.index < appliedIndex))
        return { sizeBytes, state: applied.state, claim: snapshot.claim(redactState) };
    }
  }

  get #isComplete(): boolean {
    return !this.installing && this.#host.listener.pendingRepair() === undefined;
  }

  #checkComplete(): void {
    if (this.#isComplete) return;
    throw new KvError(
      'UNAVAILABLE',
      'cannot create a snapshot while this node is installing or waiting for one; use another node',
    );
  }

  #create(makesRoom = false): Promise<OutgoingSnapshot> {
    this.#creating ??= this.#pinAndMeasure(makesRoom)
      .catch((error: unknown) => {
        if (isCorruptionError(error)) this.#host.listener.damaged(error, false);
        if (!(error instanceof KvError && error.code === 'CLOSED')) throw error;
        const message = 'the snapshot was dropped to free disk space, or the node is stopping; try again';
        throw new KvError('UNAVAILABLE', message, { cause: error });
      })
      .finally(() => {
        this.#creating = undefined;
      });
    return this.#creating;
  }

  /**
   * Compacts the tree to drop its garbage, if the garbage exceeds half of the spare disk space. This runs
   * before a snapshot is taken, because the snapshot pins the tables until its transfer ends, and writes
   * during the transfer may need the space.
   */
  async #makeRoom(): Promise<void> {
    const { engine, health, logger } = this.#host;
    const { garbageBytes = 0, hiddenBytes = 0 } = engine.stats().tree;
    if (garbageBytes + hiddenBytes <= health.assessment.space.spareBytes / 2) return;
    // A running transfer pins the tables, so a merge would write new ones and free nothing.
    if (this.#snapshots.some((one) => one.isClaimed || one.unsentBytes > 0)) return;
    this.#dropAll();
    try {
      await engine.reclaim(0);
    } catch (error) {
      if (!hasCode(error, 'NO_SPACE')) throw error;
      logger.warn('no disk space to free the garbage before a snapshot', { error });
    }
  }

  async #pinAndMeasure(makesRoom: boolean): Promise<OutgoingSnapshot> {
    const { engine, applier, logger, listener } = this.#host;
    this.#checkComplete();
    await engine.checkpoint(applier.appliedIndex, applier.appliedTerm, applier.capture);
    if (makesRoom) await this.#makeRoom();
    this.#checkComplete();
    const newest = this.find();
    if (newest?.acceptsReaders === true && newest.applied.index === engine.durable?.index) return newest;
    const snapshot = await OutgoingSnapshot.pin(
      engine,
      (error) => {
        logger.warn('failed to read an outgoing snapshot; its transfers start again', { error });
        if (isCorruptionError(error)) listener.damaged(error, false);
      },
      this.#claimMemory,
    );
    this.#snapshots = [...this.#snapshots.filter(({ isDropped }) => !isDropped), snapshot];
    this.#treeBytes.set(snapshot, engine.stats().tree.sizeBytes);
    await snapshot.measure();
    // Drop the oldest snapshot if there are more than `MAX_SNAPSHOTS`. A RocksDB snapshot accepts only a
    // limited number of readers, so further readers need a new one. A snapshot at that limit is neither
    // counted nor dropped while a client still reads it.
    const counted = this.#snapshots.filter((one) => one.acceptsReaders || !one.isClaimed);
    if (counted.length > MAX_SNAPSHOTS) counted[0]!.drop();
    const { sizeBytes } = snapshot;
    const { index, term, state } = snapshot.applied;
    this.#metas.set(snapshot, {
      index,
      term,
      sizeBytes,
      configuration: decodeNodeState(state).configuration,
    });
    logger.info('created a snapshot', { index, sizeBytes });
    return snapshot;
  }
}
