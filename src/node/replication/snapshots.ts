/**
 * Creates, receives and installs Raft snapshots. A snapshot is created when a follower needs entries that the
 * log no longer has. The Raft core sends it in chunks, and the follower writes them to a file.
 *
 * An install has these steps, each durable before the next:
 * - The received file is verified and renamed.
 * - The engine atomically replaces its contents.
 * - The log is reset to the snapshot's index.
 * - Raft is notified.
 *
 * A crash in between leaves the tree ahead of the log. Startup detects this and resets the log
 * (node_storage.ts).
 *
 * Invariants:
 * - At most one snapshot is being created, and at most one installed, at a time.
 * - During an install, no entry is applied and no append is accepted.
 * - Reads are blocked while the engine has switched to the new contents and the state machine has not
 *   (`switchover`).
 */

import { isCorruptionError, KvError } from '../../foundation/errors.ts';
import type { TimerHandle, Timers } from '../../foundation/ports.ts';
import type { StoredRecord } from '../../foundation/record.ts';
import { InterruptibleSleep } from '../../foundation/sleep.ts';
import type { RaftCore, SnapshotChunk, SnapshotMeta, SnapshotSource } from '../../raft/types.ts';
import type { Engine } from '../../storage/engine/engine_port.ts';
import type { SegmentedLog } from '../../storage/log/segmented_log.ts';
import type { SnapshotClaim, SnapshotFile, SnapshotStore } from '../../storage/snapshot/snapshot_store.ts';
import type { LevelMark } from '../directory/level_mark.ts';
import { decodeNodeState, type NodeState } from '../node_state.ts';
import type { Applier } from './applier.ts';

/** The delay before retrying a chunk that was rejected because the disk was full or a repair was running. */
const RETRY_MS = 1_000;
/** The delay before retrying a chunk that found the write buffer full. The leader resends it at once. */
const BUSY_RETRY_MS = 20;

export interface SnapshotsOptions {
  readonly store: SnapshotStore;
  readonly levelMark: LevelMark;
  readonly engine: Engine;
  readonly log: SegmentedLog;
  readonly timers: Timers;
  /** Called after a snapshot covering all entries up to `index` is installed. */
  readonly onInstalled: (index: number) => void;
  readonly onFailure: (error: unknown) => void;
  /** Called when snapshot creation fails because of corrupt data on disk. */
  readonly onDamage: (error: unknown) => void;
  /** Returns false while the local state is incomplete and must not be snapshotted. */
  readonly isIntact: () => boolean;
  readonly info: (message: string, facts: Record<string, number>) => void;
  readonly warn: (message: string, error: unknown) => void;
}

export class Snapshots implements SnapshotSource {
  readonly #options: SnapshotsOptions;
  #creating: Promise<void> | undefined;
  #installing = false;
  /** The number of snapshots installed since startup. */
  installedCount = 0;
  #meta: SnapshotMeta | undefined;
  #pendingInstall: { readonly over: Promise<void>; readonly end: () => void } | undefined;
  #retry: TimerHandle | undefined;
  #closed = false;
  /** Interrupts the wait for disk space in `#resetLog`. Set only during that wait. */
  readonly #sleep: InterruptibleSleep;

  constructor(options: SnapshotsOptions) {
    this.#options = options;
    this.#sleep = new InterruptibleSleep(options.timers);
    options.store.onDiscarded = (error) =>
      options.warn('discarded a corrupt outgoing snapshot; creating a new one', error);
  }

  /** True while a snapshot is being installed: appends must be dropped. */
  get installing(): boolean {
    return this.#installing;
  }

  /**
   * Set while the engine and the state machine may be inconsistent. Resolves when they agree again or the
   * node fails.
   */
  get pendingInstall(): Promise<void> | undefined {
    return this.#pendingInstall?.over;
  }

  /** Cancels pending retries. */
  close(): void {
    this.#closed = true;
    this.#retry?.cancel();
    this.#sleep.close();
  }

  latest(): SnapshotMeta | undefined {
    const file = this.#options.store.latest();
    if (file === undefined) return undefined;
    if (this.#meta?.index !== file.index) {
      const { configuration } = decodeNodeState(file.state);
      this.#meta = { index: file.index, term: file.term, sizeBytes: file.sizeBytes, configuration };
    }
    return this.#meta;
  }

  read(index: number, offset: number, maxBytes: number): Uint8Array | undefined {
    return this.#options.store.readSync(index, offset, maxBytes);
  }

  /** Claims a snapshot returned by `create`, for a reader in this process. */
  claim(index: number): SnapshotClaim | undefined {
    return this.#options.store.claim(index);
  }

  /** Deletes snapshots that are no longer being read. Called once a second. */
  sweep(isLowOnSpace: boolean): void {
    this.#options.store.sweep(isLowOnSpace);
  }

  /** Starts creating a snapshot of the current state for a follower, unless one is already in progress. */
  createInBackground(applier: Applier): void {
    if (this.#creating !== undefined || this.#installing || !this.#options.isIntact()) return;
    this.#creating = this.#createFile(applier).then(
      () => {
        this.#creating = undefined;
      },
      (error) => {
        this.#creating = undefined;
        // On a full disk the follower has to wait. The next snapshot request retries.
        if (error instanceof KvError && error.code === 'NO_SPACE') return;
        if (isCorruptionError(error)) this.#options.onDamage(error);
        else this.#options.onFailure(error);
      },
    );
  }

  /**
   * Creates a snapshot of the current state, or waits for the one already in progress.
   * @throws KvError UNAVAILABLE while the local state is incomplete; NO_SPACE, CORRUPT
   */
  async create(applier: Applier): Promise<SnapshotFile> {
    const { store, isIntact, onDamage } = this.#options;
    if (this.#creating === undefined) {
      if (this.#installing || !isIntact())
        throw new KvError(
          'UNAVAILABLE',
          'cannot create a snapshot while this node is installing or waiting for one; use another node',
        );
      const creating = this.#createFile(applier);
      const over = (): void => {
        this.#creating = undefined;
      };
      this.#creating = creating.then(over, over);
      await creating.catch((error: unknown) => {
        if (isCorruptionError(error)) onDamage(error);
        throw error;
      });
    } else await this.#creating;
    const file = store.latest();
    if (file === undefined) throw new KvError('UNAVAILABLE', 'failed to create a snapshot; try again');
    return file;
  }

  async #createFile(applier: Applier): Promise<void> {
    const { engine, store, info } = this.#options;
    await engine.checkpoint(applier.appliedIndex, applier.appliedTerm, applier.capture);
    const view = await engine.snapshot();
    try {
      const file = await store.create(view);
      info('created a snapshot', { index: file.index, sizeBytes: file.sizeBytes });
    } finally {
      view.release();
    }
  }

  /**
   * Stores incoming chunks and installs the snapshot once complete. Calls `restore` with the installed state.
   */
  receive(
    chunks: readonly SnapshotChunk[],
    raft: RaftCore,
    applier: Applier,
    restore: (state: NodeState) => void,
  ): void {
    for (const chunk of chunks) {
      const { index, term, sizeBytes } = chunk.snapshot;
      if (this.#installing) {
        // A repair is installing a snapshot. Respond anyway: Raft accepts no other chunk until then.
        this.#restartTransferLater(index, raft);
        return;
      }
      let next: number;
      try {
        next = this.#options.store.receive({ index, term, sizeBytes }, chunk.offset, chunk.data);
      } catch (error) {
        if (!(error instanceof KvError && error.code === 'NO_SPACE')) throw error;
        this.#restartTransferLater(index, raft);
        return;
      }
      if (next === chunk.offset && next < sizeBytes) this.#requestLater(index, next, BUSY_RETRY_MS, raft);
      else if (next < sizeBytes) raft.snapshotChunkStored(index, next);
      else this.#startInstall(chunk.snapshot, raft, applier, restore);
    }
  }

  /** Asks the leader, after a delay, to restart the transfer. Until then Raft accepts no other chunk. */
  #restartTransferLater(index: number, raft: RaftCore): void {
    this.#requestLater(index, 0, RETRY_MS, raft);
  }

  #requestLater(index: number, offset: number, delayMs: number, raft: RaftCore): void {
    this.#retry?.cancel();
    this.#retry = this.#options.timers.after(delayMs, () => raft.snapshotChunkStored(index, offset));
  }

  #startInstall(
    snapshot: SnapshotMeta,
    raft: RaftCore,
    applier: Applier,
    restore: (state: NodeState) => void,
  ): void {
    this.#installing = true;
    this.#install(snapshot, raft, applier, restore).then(
      () => {
        this.#installing = false;
        this.#endSwitchover();
      },
      (error) => {
        this.#installing = false;
        const retryable = isRetryable(error);
        if (!retryable) this.#options.onFailure(error instanceof PartialInstallError ? error.cause : error);
        this.#endSwitchover();
        if (!retryable) return;
        this.#resume(applier);
        if (error instanceof KvError && error.code === 'NO_SPACE')
          this.#restartTransferLater(snapshot.index, raft);
        else raft.snapshotChunkStored(snapshot.index, 0);
      },
    );
  }

  /** Resumes applying on the previous state, provided that it is intact (repair.ts). */
  #resume(applier: Applier): void {
    if (this.#options.isIntact()) applier.resume();
  }

  #beginSwitchover(): void {
    let end: () => void = () => undefined;
    const over = new Promise<void>((resolve) => {
      end = resolve;
    });
    this.#pendingInstall = { over, end };
  }

  #endSwitchover(): void {
    this.#pendingInstall?.end();
    this.#pendingInstall = undefined;
  }

  /**
   * Yields the records and blocks reads after the last one, because the engine may then switch to the new
   * contents.
   */
  async *#withSwitchoverAtEnd(records: AsyncIterable<StoredRecord[]>): AsyncGenerator<StoredRecord[]> {
    yield* records;
    this.#beginSwitchover();
  }

  async #install(
    snapshot: SnapshotMeta,
    raft: RaftCore,
    applier: Applier,
    restore: (state: NodeState) => void,
  ): Promise<void> {
    const { store, info } = this.#options;
    await applier.pause();
    if (applier.appliedIndex >= snapshot.index) {
      this.#resume(applier);
      raft.snapshotInstalled(snapshot);
      return;
    }
    const file: SnapshotFile = await store.finishIncoming();
    await this.#replace(file, applier, restore, async () => {
      await this.#resetLog(file.index, file.term);
      return () => raft.snapshotInstalled(snapshot);
    });
    info('installed a snapshot', { index: file.index, sizeBytes: file.sizeBytes });
  }

  /**
   * Replaces damaged local state with a complete snapshot file (repair.ts). Either `raft.commitIndex` must
   * have reached the snapshot, or the log must end before it. A longer log is kept, because other nodes may
   * rely on its entries.
   * @throws KvError UNAVAILABLE if another install is running or the log has advanced; nothing is changed
   * @throws KvError NO_SPACE, or CORRUPT for a damaged snapshot; nothing is changed, but the applier stays
   * paused. Any other error has stopped the node.
   */
  async repairWith(
    file: SnapshotFile,
    raft: RaftCore,
    applier: Applier,
    restore: (state: NodeState) => void,
  ): Promise<void> {
    const { log, onFailure, info } = this.#options;
    const covered = raft.commitIndex >= file.index;
    if (this.#installing || (!covered && log.lastIndex() >= file.index))
      throw new KvError(
        'UNAVAILABLE',
        'cannot repair from the snapshot yet: its index is not committed, or another snapshot is being installed; retrying',
      );
    this.#installing = true;
    try {
      await applier.pause();
      const { configuration } = decodeNodeState(file.state);
      const { index, term, sizeBytes } = file;
      await this.#replace(file, applier, restore, async () => {
        if (covered) return () => undefined;
        await this.#resetLog(index, term);
        return () => raft.snapshotInstalled({ index, term, sizeBytes, configuration });
      });
      info('repaired the store from a snapshot', { index, sizeBytes });
    } catch (error) {
      if (!isRetryable(error)) onFailure(error instanceof PartialInstallError ? error.cause : error);
      throw error;
    } finally {
      this.#installing = false;
      this.#endSwitchover();
    }
  }

  /**
   * Resets the log to the snapshot's position. The engine has already switched, so on a full disk this
   * retries until space is free.
   */
  async #resetLog(index: number, term: number): Promise<void> {
    const { log, warn } = this.#options;
    for (;;) {
      try {
        return await log.reset(index, term);
      } catch (error) {
        if (this.#closed || !(error instanceof KvError && error.code === 'NO_SPACE')) throw error;
        warn('no disk space to reset the log after installing a snapshot; retrying', error);
      }
      await this.#sleep.start(RETRY_MS);
    }
  }

  /** Switches the engine, the log, the state machine and the applier to a snapshot, in that order. */
  async #replace(
    file: SnapshotFile,
    applier: Applier,
    restore: (state: NodeState) => void,
    moveLog: () => Promise<() => void>,
  ): Promise<void> {
    const { store, engine, levelMark } = this.#options;
    const state = decodeNodeState(file.state);
    const reader = await store.open(file.index);
    const applied = { index: file.index, term: file.term, state: file.state };
    await engine.install(applied, this.#withSwitchoverAtEnd(levelMark.raisingFor(reader.records())));
    let notifyRaft: () => void;
    try {
      notifyRaft = await moveLog();
    } catch (error) {
      throw new PartialInstallError(error);
    }
    restore(state);
    notifyRaft();
    this.installedCount++;
    this.#options.onInstalled(file.index);
    applier.resume({ index: file.index, term: file.term, configuration: state.configuration });
  }
}

/**
 * Returns whether a failed install changed nothing and can be retried. Once the engine has switched there is
 * no rollback: the next startup continues from the new contents.
 */
function isRetryable(error: unknown): boolean {
  return error instanceof KvError && (error.code === 'CORRUPT' || error.code === 'NO_SPACE');
}

/** The engine installed the snapshot, but resetting the log failed. */
class PartialInstallError extends Error {
  constructor(cause: unknown) {
    super('failed to reset the log after installing a snapshot', { cause });
  }
}
