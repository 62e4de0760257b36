/**
 * Decides before a transfer whether a snapshot fits on the disk, and frees the space for it
 * (docs/internals/decisions/0041_a_snapshot_needs_no_second_copy.md).
 *
 * The installer (snapshot_installer.ts) first calls `admit`, which fails with NO_SPACE if the snapshot cannot
 * be made to fit. It then calls `free`, which deletes old snapshot files, then damaged trees that were set
 * aside, and last the node's own tables. `free` stops as soon as there is enough space.
 *
 * Invariants:
 * - A tree is deleted only if the snapshot does not fit beside it, and is expected to fit without it.
 * - The node's copy of the data is deleted only if other nodes that form a majority of the voters have one
 *   (other_copies.ts). During a repair, damaged trees and old snapshot files count as part of the node's
 *   copy. While a call of `discardCopy` waits, the copy of the snapshot's sender is enough.
 * - The applied state is backed up before a tree is deleted, so that the node can start without it.
 */

import { type ErrorCode, KvError } from '../../foundation/errors.ts';
import { weighty } from '../../foundation/observability/logger.ts';
import { backoffMs } from '../../foundation/pacing/backoff.ts';
import { sleep } from '../../foundation/pacing/sleep.ts';
import { isSoleVoter } from '../../raft/configuration.ts';
import type { Configuration, NodeId } from '../../raft/types.ts';
import { describeShortage, type SnapshotShortage } from '../../service/snapshot_space.ts';
import { SingleRoll } from '../../storage/log/single_roll.ts';
import type { IncomingSnapshot, SnapshotKey } from '../../storage/snapshot/incoming_snapshot.ts';
import { removeSnapshotFiles, snapshotFileBytes } from '../../storage/snapshot/snapshot_files.ts';
import { backUpAppliedState } from '../directory/applied_state_backup.ts';
import { damagedTrees } from '../directory/damaged_storage.ts';
import type { SnapshotHost } from './snapshot_host.ts';

/** Tables are estimated at this multiple of the snapshot's size, because they add filters and indexes. */
const TABLE_FACTOR = 1.05;
/**
 * If a snapshot install fills the disk, the next attempt requires more free space: between `MIN_GROWTH` and
 * `MAX_GROWTH` times what the failed attempt had.
 */
const MIN_GROWTH = 1.1;
const MAX_GROWTH = 1.5;
/**
 * The node estimates the size of a snapshot's tables as a multiple of the snapshot's size. It raises that
 * multiple each time an install fills the disk, but never above this value.
 */
const MAX_TABLE_FACTOR = 3;
/**
 * The disk space that a snapshot install needs for the manifest and the new log, in addition to the tables
 * and the log's preallocation.
 */
const MARGIN_BYTES = 256 * 1024;
const RETRY_MS = 1_000;
const MAX_RETRY_MS = 60_000;
const REPORT_MS = 60_000;
const DELETION_POLL_MS = 50;
const MAX_DELETION_POLLS = 200;
const COPIES_POLL_MS = 200;
/**
 * A node that must delete its data to fit a snapshot first polls the other voters until they have verified
 * their own copies. If that takes more than this many polls, the node logs an error and shows the wait in its
 * status.
 */
const SILENT_COPIES_POLLS = 25;
const NOT_WAITING = 'no snapshot is waiting for disk space';

const kept = (code: ErrorCode, reason: string): KvError =>
  new KvError(code, `nothing was deleted: ${reason}`);
const tooLittle = ({ message }: KvError): KvError =>
  kept('NO_SPACE', `deleting the node's copy would not free enough; ${message}`);
const unproven = (reason: string): KvError =>
  kept('MEMBER_UNAVAILABLE', `the sender has not shown an intact copy (${reason})`);

/** The operator's permission to delete this node's copy. It never outlives the call that gave it. */
interface Consent {
  readonly sender: NodeId;
  hasDeleted: boolean;
  /** Why the node has kept its copy, if it has. */
  refusal: KvError;
  /** The transfer that relies on the permission. */
  incoming?: IncomingSnapshot;
}

export class SnapshotSpace {
  /** Why the last snapshot was refused. Cleared when a snapshot fits or none is needed any more. */
  shortage: SnapshotShortage | undefined;
  readonly #host: SnapshotHost;
  #consent: Consent | undefined;
  /** The node that offered the last snapshot. */
  #sender: NodeId = 0;
  /** The estimated ratio of table bytes to snapshot bytes. 0 until an install has run out of space. */
  #learnedFactor = 0;
  #overflows = 0;
  readonly #roll = new SingleRoll();
  #retryAtMs = Number.NEGATIVE_INFINITY;
  #reportAtMs = Number.NEGATIVE_INFINITY;

  constructor(host: SnapshotHost) {
    this.#host = host;
  }

  /**
   * Whether the last snapshot was refused only because this node may not delete its data to make space: too
   * few other voters have proved that they have that data.
   */
  get lacksCopies(): boolean {
    return this.shortage?.lackingCopies !== undefined;
  }

  /**
   * Lets the next install delete this node's copy although only the sender has another, and returns once it
   * has done so. A failure leaves the copy, and no permission.
   * @param verify Has a peer read all its data, and returns the problem or an empty string. The sender's
   * snapshot proves too little, because it may have been verified hours ago.
   * @param isOver Whether the caller has stopped waiting.
   * @throws KvError INVALID_ARGUMENT, NO_SPACE, MEMBER_UNAVAILABLE
   */
  async discardCopy(verify: (peer: NodeId) => Promise<string>, isOver: () => boolean): Promise<void> {
    this.#checkMayConsent();
    const sender = this.#sender;
    const problem = await verify(sender);
    if (problem !== '') throw unproven(`node ${sender}: ${problem}`);
    this.#checkMayConsent();
    const consent: Consent = { sender, hasDeleted: false, refusal: kept('INVALID_ARGUMENT', NOT_WAITING) };
    this.#consent = consent;
    while (this.#consent === consent && !isOver()) await sleep(this.#host, COPIES_POLL_MS);
    if (this.#consent === consent) {
      this.#endConsent(kept('MEMBER_UNAVAILABLE', 'no other node has offered a snapshot in time'));
      if (!consent.hasDeleted) consent.incoming?.abort('the permission to delete the old data has ended');
    }
    if (!consent.hasDeleted) throw consent.refusal;
  }

  /**
   * Checks that the snapshot fits on the disk, if need be after deleting old files or this node's tables, and
   * returns the bytes that it needs. REQUIRES: the applier is paused.
   * @param configuration The snapshot's configuration, if it is known already.
   * @throws KvError NO_SPACE, CLOSED; DiskError
   */
  async admit(incoming: IncomingSnapshot, from: NodeId, configuration?: Configuration): Promise<number> {
    const { options, listener, config, clock, engine } = this.#host;
    const { disk, path } = options;
    const { key } = incoming;
    this.#sender = from;
    const withMargin = (bytes: number): number =>
      Math.ceil(Math.max(bytes * TABLE_FACTOR, key.sizeBytes * this.#learnedFactor)) +
      Math.min(key.sizeBytes, config.storage.preallocateBytes) +
      MARGIN_BYTES;
    let neededBytes = withMargin(key.sizeBytes);
    if ((await this.#freeBytes()) < neededBytes) {
      // Compression and shared key prefixes can make the tables smaller than the snapshot. The size of the
      // sender's tables is then the better estimate.
      neededBytes = withMargin(Math.min(key.sizeBytes, (await listener.treeBytesOf(from)) ?? key.sizeBytes));
      await this.#cutLog(key);
      let setAsideBytes = await snapshotFileBytes(disk, `${path}/snapshots`);
      for (const { sizeBytes } of await damagedTrees(disk, path)) setAsideBytes += sizeBytes;
      const treeBytes = this.#mayDiscardTree ? engine.stats().tree.sizeBytes : 0;
      const shortBytes = neededBytes - (await this.#freeBytes());
      const missingBytes = shortBytes - setAsideBytes - treeBytes;
      if (missingBytes > 0) throw this.#refuse({ neededBytes, missingBytes });
      // If this node must delete its own copy, check now that the other voters have theirs. `free` checks
      // again, but failing here avoids starting a transfer in vain.
      const shortage = {
        neededBytes,
        missingBytes: shortBytes - (listener.isRepairing() ? 0 : setAsideBytes),
      };
      if (shortage.missingBytes > 0) await this.#requireCopies(incoming, configuration, shortage);
    }
    // Back off after a snapshot install that filled the disk, even if there seems to be space. A disk quota
    // can make writes fail although the file system reports free space.
    if (clock.monotonicMs() < this.#retryAtMs)
      throw new KvError('NO_SPACE', 'the last snapshot filled the disk; retrying later');
    return neededBytes;
  }

  /**
   * Deletes files until `neededBytes` are free, the least valuable first. REQUIRES: the applier is paused.
   * @throws KvError NO_SPACE, CLOSED; DiskError
   */
  async free(
    neededBytes: number,
    incoming: IncomingSnapshot,
    configuration: Configuration,
    unpinTables: () => void,
  ): Promise<void> {
    const { options, storage, engine, listener, logger } = this.#host;
    const { disk, path } = options;
    let missingBytes = 0;
    const isShort = async (): Promise<boolean> => {
      missingBytes = neededBytes - (await this.#freeBytes());
      incoming.throwIfAborted();
      return missingBytes > 0;
    };
    const requireCopies = (): Promise<void> =>
      this.#requireCopies(incoming, configuration, { neededBytes, missingBytes });
    const beforeDeletingSetAside = async (): Promise<void> => {
      if (!listener.isRepairing()) return;
      await requireCopies();
      this.#noteDeletion();
    };
    if ((await isShort()) && (await snapshotFileBytes(disk, `${path}/snapshots`)) > 0) {
      await beforeDeletingSetAside();
      await storage.backUpState();
      await removeSnapshotFiles(disk, `${path}/snapshots`);
    }
    for (const tree of await damagedTrees(disk, path)) {
      if (!(await isShort())) break;
      await beforeDeletingSetAside();
      // Delete the damaged tree in two steps, around the backup of the applied state. Its tables go first, to
      // make space for the backup. Its manifest goes last, because it may hold the only copy of the applied
      // state.
      await disk.removeTree(`${tree.path}/tables`);
      await storage.backUpState();
      await disk.removeTree(tree.path);
      await disk.syncDirectory(path);
      logger.warn(
        'deleted a damaged tree to make space for a snapshot',
        weighty('KVORUM_DATA_AT_RISK', { ...tree, neededBytes }),
      );
    }
    if ((await isShort()) && engine.stats().tree.sizeBytes > 0 && this.#mayDiscardTree) {
      await storage.backUpState();
      await requireCopies();
      if ((await isShort()) && this.#mayDiscardTree) {
        logger.warn(
          'deleting the old tables to make space for a snapshot; reads wait for it',
          weighty('KVORUM_DATA_AT_RISK', { neededBytes }),
        );
        this.#noteDeletion();
        listener.treeDiscarded();
        unpinTables();
        await engine.discard(storage.emptyState());
      }
    }
    // The engine deletes table files in the background, so poll until their space is free.
    for (let poll = 0; await isShort(); poll++) {
      if (poll === MAX_DELETION_POLLS) throw this.#refuse({ neededBytes, missingBytes });
      await sleep(this.#host, DELETION_POLL_MS);
    }
    this.shortage = undefined;
    this.#consent = undefined;
  }

  /**
   * Called after an install has filled the disk and its partial tables were deleted. Delays the next attempt,
   * and raises the estimate of the space that it needs.
   */
  async overflowed({ key, wantedBytes }: IncomingSnapshot, admittedBytes: number): Promise<void> {
    const freeBytes = await this.#freeBytes();
    this.#retryAtMs = this.#host.clock.monotonicMs() + backoffMs(RETRY_MS, MAX_RETRY_MS, this.#overflows++);
    // `admittedBytes` is the space that the failed install was estimated to need. If that much is free again,
    // the install filled the disk by itself, so raise the estimate. If less is free, something else has taken
    // the space, and the estimate may have been right.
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
    this.#consent = undefined;
    this.#learnedFactor = 0;
    this.#overflows = 0;
    this.#reportAtMs = Number.NEGATIVE_INFINITY;
  }

  errorOf(shortage: SnapshotShortage): KvError {
    const { neededBytes, missingBytes } = shortage;
    const message = describeShortage(shortage, this.#host.raft.id, this.#host.options.path);
    return new KvError('NO_SPACE', message, { details: { neededBytes, missingBytes } });
  }

  #checkMayConsent(): void {
    if (this.#consent !== undefined) throw kept('INVALID_ARGUMENT', 'another such command is waiting');
    if (this.shortage === undefined) throw kept('INVALID_ARGUMENT', NOT_WAITING);
    if (!this.lacksCopies) throw tooLittle(this.errorOf(this.shortage));
  }

  #noteDeletion(): void {
    if (this.#consent === undefined) return;
    this.#consent.hasDeleted = true;
    this.#host.logger.warn("discarding this node's copy of the data at the operator's request");
  }

  #endConsent(refusal: KvError): void {
    if (this.#consent !== undefined) this.#consent.refusal = refusal;
    this.#consent = undefined;
  }

  /**
   * Returns once other nodes that form a majority of the voters have proved that they have every entry that
   * this node has applied. This node may then delete its tables. Unapplied entries need no proof, because
   * they stay in its log. With the operator's consent, only the sender must give that proof.
   * @throws KvError NO_SPACE, CLOSED
   */
  async #requireCopies(
    incoming: IncomingSnapshot,
    ofSnapshot: Configuration | undefined,
    shortage: SnapshotShortage,
  ): Promise<void> {
    const { raft, log, applier, listener } = this.#host;
    const { index, term } = incoming.key;
    for (let poll = 0; ; poll++) {
      // A lagging node's configuration may list voters that were replaced long ago, so use the snapshot's.
      const lags = raft.commitIndex < index && log.term(index) !== term;
      const configuration = (lags ? ofSnapshot : undefined) ?? raft.status().configuration;
      const consent = this.#consent;
      const asked = consent
        ? { ...configuration, voters: [consent.sender], votersOutgoing: [] }
        : configuration;
      const copies = await listener.askForCopies(asked, applier.appliedIndex);
      incoming.throwIfAborted();
      if (consent !== this.#consent) continue;
      if (consent !== undefined) consent.incoming = incoming;
      const { lackingCopies, isPending, reasons } = copies;
      if (lackingCopies === 0) break;
      // Wait only if voters that are still verifying their data can complete the majority. A leader never
      // waits: its applier is paused here, and it must apply entries to transfer its leadership.
      if (!isPending || raft.role === 'leader') throw this.#refuse({ ...shortage, lackingCopies }, reasons);
      if (poll >= SILENT_COPIES_POLLS) this.#report({ ...shortage, lackingCopies }, reasons);
      await sleep(this.#host, COPIES_POLL_MS);
    }
    if (this.lacksCopies) this.shortage = undefined;
  }

  /**
   * Whether this node may delete its tables to make space for a snapshot. A sole voter may not, because it
   * has the only copy. A leader may not, because it would still count itself towards the majority that
   * commits an entry, although it lacks the data.
   */
  get #mayDiscardTree(): boolean {
    const { raft } = this.#host;
    return raft.role !== 'leader' && !isSoleVoter(raft.status().configuration, raft.id);
  }

  /**
   * Frees disk space for a snapshot by truncating the log up to the last flushed entry. Does so only if the
   * log lacks the snapshot's last entry, in which case the install would discard the log anyway.
   */
  async #cutLog({ index, term }: SnapshotKey): Promise<void> {
    const { log, engine, storage, applier } = this.#host;
    const { durable } = engine;
    if (durable === undefined || log.term(index) === term) return;
    // Start a new log segment, so that the truncation can delete the current one too. The current segment may
    // be large even with few entries, because its space is preallocated.
    const rolling = this.#roll.start(log, durable.index);
    if (rolling === undefined && durable.index < log.firstIndex()) return;
    await rolling;
    await backUpAppliedState(storage.stateBackup, applier.appliedConfiguration, durable.index, durable);
    await log.cut(durable.index);
  }

  #freeBytes(): Promise<number> {
    const { disk, path } = this.#host.options;
    return disk.spaceLeftBytes(path);
  }

  #refuse(shortage: SnapshotShortage, reasons?: readonly string[]): KvError {
    this.#report(shortage, reasons);
    const error = this.errorOf(shortage);
    this.#endConsent(reasons === undefined ? tooLittle(error) : unproven(reasons.join('; ')));
    return error;
  }

  #report(shortage: SnapshotShortage, reasons: readonly string[] | undefined): void {
    const { clock, logger } = this.#host;
    this.shortage = shortage;
    if (clock.monotonicMs() < this.#reportAtMs) return;
    this.#reportAtMs = clock.monotonicMs() + REPORT_MS;
    logger.error(this.errorOf(shortage).message, {
      ...shortage,
      ...(reasons && { voters: reasons.join('; ') }),
    });
  }
}
