/**
 * Decides before a transfer whether a snapshot fits on the disk, and frees the space for it
 * (docs/internals/decisions/0041_a_snapshot_needs_no_second_copy.md).
 *
 * Invariants:
 * - No tree is deleted unless the snapshot is expected to fit then, and not otherwise.
 * - The applied state is backed up before a tree is deleted, so that the node can start without it.
 */
import { backoffMs } from '../../foundation/backoff.ts';
import { KvError } from '../../foundation/errors.ts';
import { sleep } from '../../foundation/sleep.ts';
import { isSoleVoter } from '../../raft/configuration.ts';
import type { NodeId } from '../../raft/types.ts';
import { describeShortage, type SnapshotShortage } from '../../service/snapshot_space.ts';
import type { IncomingSnapshot, SnapshotKey } from '../../storage/snapshot/incoming_snapshot.ts';
import { backUpAppliedState } from '../directory/applied_state_backup.ts';
import { damagedTrees } from '../directory/damaged_storage.ts';
import type { SnapshotHost } from './snapshot_host.ts';

/** Tables add filters and indexes to the records. */
const TABLE_FACTOR = 1.05;
/** After an install has filled the disk, the next waits for between these multiples of that space. */
const MIN_GROWTH = 1.1;
const MAX_GROWTH = 1.5;
/** No tables are larger than this multiple of their snapshot. */
const MAX_TABLE_FACTOR = 3;
/** For the manifest and the new log, besides its preallocation. */
const MARGIN_BYTES = 256 * 1024;
const RETRY_MS = 1_000;
const MAX_RETRY_MS = 60_000;
const REPORT_MS = 60_000;
const DELETION_POLL_MS = 50;
const MAX_DELETION_POLLS = 200;

export class SnapshotSpace {
  /** Set from a refusal until a snapshot fits or is no longer needed. */
  shortage: SnapshotShortage | undefined;
  readonly #host: SnapshotHost;
  /** Bytes of tables for each byte of a snapshot, once an estimate has proved too low. */
  #learnedFactor = 0;
  #overflows = 0;
  #retryAtMs = Number.NEGATIVE_INFINITY;
  #reportAtMs = Number.NEGATIVE_INFINITY;

  constructor(host: SnapshotHost) {
    this.#host = host;
  }

  /** Returns the space that the snapshot needs. @throws KvError NO_SPACE; DiskError */
  async admit(key: SnapshotKey, from: NodeId): Promise<number> {
    const { options, listener, config, clock, engine } = this.#host;
    const withMargin = (bytes: number): number =>
      Math.ceil(Math.max(bytes * TABLE_FACTOR, key.sizeBytes * this.#learnedFactor)) +
      Math.min(key.sizeBytes, config.storage.preallocateBytes) +
      MARGIN_BYTES;
    let neededBytes = withMargin(key.sizeBytes);
    if ((await this.#freeBytes()) < neededBytes) {
      // Tables may be compressed, and share the prefixes of keys. The sender's show by how much.
      neededBytes = withMargin(Math.min(key.sizeBytes, (await listener.treeBytesOf(from)) ?? key.sizeBytes));
      await this.#cutLog(key);
      let missingBytes = neededBytes - (await this.#freeBytes());
      for (const { sizeBytes } of await damagedTrees(options.disk, options.path)) missingBytes -= sizeBytes;
      if (this.#mayDiscardTree) missingBytes -= engine.stats().tree.sizeBytes;
      if (missingBytes > 0) throw this.#refuse({ neededBytes, missingBytes });
    }
    // A quota can fail writes although the file system reports free space.
    if (clock.monotonicMs() < this.#retryAtMs)
      throw new KvError('NO_SPACE', 'the last snapshot filled the disk; retrying later');
    return neededBytes;
  }

  /**
   * Frees what is needed, the least valuable first. REQUIRES: the applier is paused.
   * @throws KvError NO_SPACE, CLOSED; DiskError
   */
  async free(neededBytes: number, incoming: IncomingSnapshot, unpinTables: () => void): Promise<void> {
    const { options, storage, engine, listener, logger } = this.#host;
    const { disk, path } = options;
    const isShort = async (): Promise<boolean> => {
      const missingBytes = neededBytes - (await this.#freeBytes());
      incoming.throwIfAborted();
      return missingBytes > 0;
    };
    for (const tree of await damagedTrees(disk, path)) {
      if (!(await isShort())) break;
      // Its manifest may be the only other source of the applied state, and its tables make space for that.
      await disk.removeTree(`${tree.path}/tables`);
      await storage.backUpState();
      await disk.removeTree(tree.path);
      await disk.syncDirectory(path);
      logger.warn('deleted a damaged tree to make space for a snapshot', { ...tree, neededBytes });
    }
    if ((await isShort()) && engine.stats().tree.sizeBytes > 0) {
      await storage.backUpState();
      if ((await isShort()) && this.#mayDiscardTree) {
        logger.warn('deleting the old tables to make space for a snapshot; reads wait for it', {
          neededBytes,
        });
        listener.treeDiscarded();
        unpinTables();
        await engine.discard(storage.emptyState());
      }
    }
    // Tables are deleted in the background.
    for (let poll = 0; await isShort(); poll++) {
      if (poll === MAX_DELETION_POLLS)
        throw this.#refuse({ neededBytes, missingBytes: neededBytes - (await this.#freeBytes()) });
      await sleep(this.#host, DELETION_POLL_MS);
    }
    this.shortage = undefined;
  }

  /** Raises the estimate after an admitted snapshot ran out of space, and its tables were deleted. */
  async overflowed({ key, wantedBytes }: IncomingSnapshot, admittedBytes: number): Promise<void> {
    const freeBytes = await this.#freeBytes();
    this.#retryAtMs = this.#host.clock.monotonicMs() + backoffMs(RETRY_MS, MAX_RETRY_MS, this.#overflows++);
    // Otherwise something else took the space, and the estimate may be right.
    if (freeBytes >= admittedBytes) {
      const mostBytes = Math.max(freeBytes * MAX_GROWTH, key.sizeBytes * TABLE_FACTOR);
      const bytes = Math.min(mostBytes, freeBytes * Math.max(MIN_GROWTH, key.sizeBytes / wantedBytes));
      this.#learnedFactor = Math.min(MAX_TABLE_FACTOR, bytes / key.sizeBytes);
    }
    const neededBytes = Math.max(admittedBytes, Math.ceil(this.#learnedFactor * key.sizeBytes));
    this.shortage = { neededBytes, missingBytes: Math.max(MARGIN_BYTES, neededBytes - freeBytes) };
  }

  /** Called when the node needs no snapshot any more. */
  reset(): void {
    this.shortage = undefined;
    this.#learnedFactor = 0;
    this.#overflows = 0;
    this.#reportAtMs = Number.NEGATIVE_INFINITY;
  }

  /** A leader would count its own log towards a majority. */
  get #mayDiscardTree(): boolean {
    const { raft } = this.#host;
    return raft.role !== 'leader' && !isSoleVoter(raft.status().configuration, raft.id);
  }

  /** Drops the flushed entries of a log that the snapshot will replace. */
  async #cutLog({ index, term }: SnapshotKey): Promise<void> {
    const { log, engine, storage, applier } = this.#host;
    const { durable } = engine;
    if (durable === undefined || durable.index < log.firstIndex() || log.term(index) === term) return;
    await backUpAppliedState(storage.stateBackup, applier.appliedConfiguration, durable.index, durable);
    await log.cut(durable.index);
  }

  #freeBytes(): Promise<number> {
    const { disk, path } = this.#host.options;
    return disk.spaceLeftBytes(path);
  }

  #refuse(shortage: SnapshotShortage): KvError {
    const { clock, logger } = this.#host;
    const message = describeShortage(shortage);
    this.shortage = shortage;
    if (clock.monotonicMs() >= this.#reportAtMs) {
      this.#reportAtMs = clock.monotonicMs() + REPORT_MS;
      logger.error(message, { ...shortage });
    }
    return new KvError('NO_SPACE', message, { details: { ...shortage } });
  }
}
