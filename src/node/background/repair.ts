/**
 * Repairs on-disk corruption by replacing the whole store with a snapshot from a peer.
 *
 * For example, a read on a follower finds a checksum mismatch, and the node calls `reportCorruption`. The
 * repair pauses apply, asks the peers for a snapshot (the leader first), installs one and resumes apply.
 *
 * Reads of corrupt data fail with CORRUPT, and other reads continue. If apply hits the corruption, an entry
 * may be partly applied. Reads, flushes and apply then stop (`blocked`) until the snapshot is installed. A
 * leader transfers leadership first. A single node cannot be repaired: reads of the corrupt range keep
 * failing until the damaged files have left the tree, and an entry that cannot be applied stops the node.
 *
 * The snapshot is fetched over peer RPC instead of Raft, because the local log is intact and keeps growing
 * (Alagappan et al., FAST '18: restore corrupt data from peers, never guess). The snapshot must cover the
 * local applied index, so apply pauses during the fetch. Otherwise steady writes would always outrun it.
 *
 * A node that has emptied its tree to make space (snapshot_space.ts) recovers in the same way.
 *
 * Invariants:
 * - The snapshot is fully verified before use.
 * - Only one repair runs at a time.
 * - Any step may fail and is retried.
 */

import * as z from 'zod';
import { backoffMs } from '../../foundation/backoff.ts';
import { hasCode, KvError } from '../../foundation/errors.ts';
import { lazy } from '../../foundation/lazy.ts';
import { withSalvageAdvice } from '../../foundation/salvage_advice.ts';
import { InterruptibleSleep } from '../../foundation/sleep.ts';
import { hasNoPeers } from '../../raft/configuration.ts';
import type { NodeId } from '../../raft/types.ts';
import type { SnapshotKey } from '../../storage/snapshot/incoming_snapshot.ts';
import {
  encodeJson,
  PEER_SNAPSHOT,
  PEER_SNAPSHOT_READ,
  PEER_STATUS,
  type PeerOperation,
} from '../../wire/peer_codec.ts';
import type { PeerRpc } from '../peers/peer_rpc.ts';
import { parsePeerJson } from '../peers/peer_rpc.ts';
import type { Uses } from '../replication/replicator.ts';

const CALL_TIMEOUT_MS = 5_000;
/**
 * Kept short: a peer responds to a snapshot request immediately or not at all, and another peer may be
 * available.
 */
const SNAPSHOT_REQUEST_TIMEOUT_MS = 1_000;
const POLL_MS = 200;
const RETRY_MS = 1_000;
/**
 * The longest delay between two attempts at a repair. The delay grows this far so that the attempts do not
 * keep interrupting a snapshot that the leader pushes, which also repairs the store.
 */
const MAX_RETRY_MS = 10_000;
const CHUNK_ATTEMPTS = 4;
const MAX_CHUNK_TIMEOUT_MS = 15_000;
const CHUNK_BYTES = 512 * 1024;
/** Maximum number of polls while waiting for a snapshot. */
const MAX_POLLS = 1_500;

const snapshotRequestSchema = lazy(() => z.object({ minIndex: z.number().int().min(0) }));
/** `made` is absent while the peer is still creating the snapshot. */
const snapshotResponseSchema = lazy(() =>
  z.object({
    made: z
      .object({
        index: z.number().int().min(0),
        term: z.number().int().min(0),
        sizeBytes: z.number().int().min(0),
      })
      .optional()
      .transform((made): SnapshotKey | undefined => made),
  }),
);
const chunkRequestSchema = lazy(() =>
  z.object({ index: z.number().int().min(0), offset: z.number().int().min(0) }),
);
const statusSchema = lazy(() =>
  z.object({ metrics: z.object({ storage_tree_bytes: z.number().positive() }) }),
);

type Host = Uses<'engine' | 'applier' | 'health' | 'raft' | 'snapshots'>;

interface RepairOptions {
  readonly rpc: PeerRpc;
  /** Transfers leadership to another node. */
  readonly transferLeadership: () => Promise<void>;
}

export class Repair {
  readonly #replicator: Host;
  readonly #options: RepairOptions;
  #running = false;
  #closed = false;
  #stuckIndex = 0;
  /** The longest time that a request for a snapshot chunk has taken in this download, answered or not. */
  #chunkMs = 0;
  /**
   * Whether every reported corruption lay in files that the tree lists as damaged. If so, a single node
   * counts as repaired once that list is empty.
   */
  #isInListedFiles = false;
  /**
   * The number of installed snapshots when corruption or data loss was last reported. Only a later install
   * counts as the repair.
   */
  #installsAtReport = 0;
  #blocked: { readonly over: Promise<void>; readonly end: () => void } | undefined;
  readonly #sleep: InterruptibleSleep;

  constructor(replicator: Host, options: RepairOptions) {
    this.#replicator = replicator;
    this.#options = options;
    this.#sleep = new InterruptibleSleep(replicator.timers);
  }

  /**
   * Defined while the state may contain a partly applied entry. Reads and flushes must wait until it
   * resolves.
   */
  get blocked(): Promise<void> | undefined {
    return this.#blocked?.over;
  }

  /** True from the first corruption report until the repair completes. */
  get active(): boolean {
    return this.#running;
  }

  /**
   * Blocks reads because all applied data is lost (damaged_storage.ts). Call `reportCorruption` once peers
   * are reachable to start the repair.
   */
  markDataLost(): void {
    if (this.#blocked === undefined) this.#block();
  }

  /** Blocks reads until a snapshot is installed, and fetches one whenever the leader is not sending one. */
  replaceDiscardedTree(): void {
    this.markDataLost();
    this.#replicator.health.note({ isEmptied: true });
    this.#installsAtReport = this.#replicator.snapshots.installedCount;
    if (!this.#running) void this.#run();
  }

  /** The lowest index of a snapshot that repairs the store. */
  get minIndex(): number {
    return Math.max(this.#replicator.applier.appliedIndex, this.#stuckIndex);
  }

  onInstalled(): void {
    this.#sleep.interrupt();
  }

  /** Returns the size of a peer's tables, or undefined if the peer does not say. */
  async treeBytesOf(peer: NodeId): Promise<number | undefined> {
    try {
      const body = await this.#options.rpc.call(peer, PEER_STATUS, new Uint8Array(0), CALL_TIMEOUT_MS);
      return parsePeerJson(statusSchema(), body).metrics.storage_tree_bytes;
    } catch (error) {
      this.#replicator.logger.debug("failed to get the size of a peer's tables", { peer, error });
      return undefined;
    }
  }

  /**
   * Reports corruption and starts a repair. Stops the node if apply is stuck and there is no peer.
   * @param stuck true if the error occurred while applying the next entry
   */
  reportCorruption(error: unknown, stuck: boolean): void {
    if (this.#closed) return;
    const { raft, applier, logger } = this.#replicator;
    const isSingleNode = hasNoPeers(raft.status().configuration, raft.id);
    if (isSingleNode && stuck)
      return this.#replicator.fail(error instanceof KvError ? withSalvageAdvice(error) : error);
    // If applying an entry has failed (`stuck`), the snapshot must also cover that partly applied entry. The
    // exception is a node that has lost all its data (`markDataLost`) and runs no repair yet: it has applied
    // no part of the entry.
    if (stuck && (this.#running || this.#blocked === undefined)) this.#stuckIndex = applier.appliedIndex + 1;
    if (stuck && this.#blocked === undefined) this.#block();
    // From here on, only a later snapshot install counts as the repair. That holds during a repair too: an
    // install resumes apply, which may hit new corruption before the repair has ended.
    if (stuck || !this.#running) this.#installsAtReport = this.#replicator.snapshots.installedCount;
    const isListed = !stuck && (this.#replicator.engine.stats().tree.damagedFiles ?? 0) > 0;
    this.#isInListedFiles = isListed && (this.#isInListedFiles || !this.#running);
    if (this.#running) return;
    this.#replicator.health.note({ isDamaged: true });
    logger.error(
      isSingleNode
        ? 'corrupt data file: reads of the corrupt part fail, other reads continue; there is no peer to repair it from'
        : 'corrupt data file: repairing the store with a snapshot from a peer',
      { error },
    );
    void this.#run();
  }

  /**
   * Called when this node becomes leader. Skips the retry delay, because a corrupt node cannot apply and must
   * transfer leadership immediately.
   */
  onBecameLeader(): void {
    if (this.#running) this.#sleep.interrupt();
  }

  close(): void {
    this.#closed = true;
    this.#sleep.close();
    this.#unblock();
  }

  /** Serves a snapshot request or chunk read for a peer's repair. */
  async servePeer(operation: PeerOperation, body: Uint8Array): Promise<Uint8Array> {
    const { applier, snapshots, clock } = this.#replicator;
    if (operation === PEER_SNAPSHOT_READ) {
      const { index, offset } = parsePeerJson(chunkRequestSchema(), body);
      const bytes = await snapshots.find(index)?.read(offset, CHUNK_BYTES, clock.monotonicMs());
      if (bytes === undefined) throw new KvError('NOT_FOUND', `no snapshot at index ${index} on this node`);
      return bytes;
    }
    const { minIndex } = parsePeerJson(snapshotRequestSchema(), body);
    // The asking peer may take a snapshot as proof that this node has the data, and delete its own copy. So
    // refuse during an install, which may delete this node's tables.
    if (snapshots.installing && !this.#running)
      throw new KvError('UNAVAILABLE', 'cannot serve a snapshot for repair: this node is installing one');
    const latest = snapshots.latest();
    if (latest !== undefined && latest.index >= minIndex && !this.#running) {
      const { index, term, sizeBytes } = latest;
      snapshots.find(index)?.touch();
      return encodeJson({ made: { index, term, sizeBytes } });
    }
    if (this.#running)
      throw new KvError(
        'UNAVAILABLE',
        'cannot serve a snapshot for repair: the store of this node is also corrupt or incomplete',
      );
    if (applier.appliedIndex < minIndex)
      throw new KvError(
        'UNAVAILABLE',
        `cannot serve a snapshot for repair: this node has not applied index ${minIndex} yet`,
      );
    snapshots.createInBackground();
    return encodeJson({});
  }

  /**
   * Whether the repair is done: a snapshot, pulled or pushed, has been installed since the last report, or a
   * single node's damaged files have left its tree.
   */
  get #isRepaired(): boolean {
    const { snapshots, applier, engine, health } = this.#replicator;
    if (health.condition.data === 'damaged' && this.#isInListedFiles)
      return engine.stats().tree.damagedFiles === 0;
    return snapshots.installedCount > this.#installsAtReport && applier.appliedIndex >= this.#stuckIndex;
  }

  async #run(): Promise<void> {
    const { logger, applier, snapshots, health } = this.#replicator;
    this.#running = true;
    for (let failures = 0; !this.#closed && !this.#isRepaired; ) {
      if (snapshots.installing || health.condition.data === 'damaged') {
        await this.#sleep.start(POLL_MS);
        continue;
      }
      try {
        await this.#repair();
      } catch (error) {
        logger.warn('failed to repair the corrupt store; retrying', { error });
      }
      if (!this.#isRepaired) await this.#sleep.start(backoffMs(RETRY_MS, MAX_RETRY_MS, failures++));
    }
    if (this.#closed) return;
    this.#running = false;
    this.#stuckIndex = 0;
    health.note({ isDamaged: false, isEmptied: false });
    this.#unblock();
    if (!snapshots.installing) applier.resume();
  }

  /** Makes one repair attempt. */
  async #repair(): Promise<void> {
    const { raft, applier, snapshots } = this.#replicator;
    const peers = raft
      .status()
      .configuration.members.map(({ id }) => id)
      .filter((id) => id !== raft.id)
      .sort((a, b) => Number(b === raft.leader) - Number(a === raft.leader));
    await this.#tryTransferLeadership();
    await applier.pause();
    try {
      await this.#repairFromOneOf(peers);
    } finally {
      // A running snapshot install resumes the applier itself when it finishes.
      if (!this.#closed && this.#blocked === undefined && !snapshots.installing) applier.resume();
    }
  }

  /**
   * Tries to transfer leadership. The repair continues if that fails, because a learner may provide the
   * snapshot.
   */
  async #tryTransferLeadership(): Promise<void> {
    const { raft, logger } = this.#replicator;
    const { transferLeadership } = this.#options;
    if (raft.role !== 'leader') return;
    try {
      await transferLeadership();
    } catch (error) {
      logger.warn('failed to transfer leadership before repairing the store', { error });
    }
  }

  async #repairFromOneOf(peers: readonly NodeId[]): Promise<void> {
    const { raft, logger, snapshots, engine } = this.#replicator;
    const wasLeader = raft.role === 'leader';
    const { installedCount } = snapshots;
    for (const peer of peers) {
      try {
        await this.#installFrom(peer, wasLeader);
      } catch (error) {
        if (this.#closed) return;
        logger.warn("failed to repair the store from a peer's snapshot", { peer, error });
        // Another peer's snapshot would not fit either.
        if (hasCode(error, 'NO_SPACE')) return;
        // The leader has dropped its snapshot to free disk space. Retry with the leader instead of another
        // peer, because only the leader can throttle writes so that the next transfer finishes.
        if (hasCode(error, 'NOT_FOUND') && peer === raft.leader && engine.isDiscarded) return;
      }
      if (this.#shouldAbort(wasLeader) || snapshots.installing || snapshots.installedCount > installedCount)
        return;
    }
  }

  /**
   * Installs a snapshot from a peer.
   * @param wasLeader whether this node was leader at the start. A node elected meanwhile aborts, to resume
   * apply and transfer leadership.
   */
  async #installFrom(peer: NodeId, wasLeader: boolean): Promise<void> {
    const made = await this.#awaitSnapshot(peer, wasLeader);
    const { installer } = this.#replicator.snapshots;
    if (made === undefined || installer.isActive || this.#shouldAbort(wasLeader)) return;
    this.#chunkMs = 0;
    await installer.pull(made, peer, async (offset) => {
      if (this.#shouldAbort(wasLeader))
        throw new KvError('UNAVAILABLE', 'snapshot download aborted: this node has become the leader');
      const body = encodeJson({ index: made.index, offset });
      const bytes = await this.#readChunk(peer, body);
      if (bytes.length > 0) return bytes;
      throw new KvError(
        'PROTOCOL',
        `snapshot download truncated: the peer sent an empty chunk at offset ${offset}`,
      );
    });
  }

  /**
   * Fetches one chunk, and retries after a lost message or connection, because a failed download must start
   * from the beginning. The timeout grows to twice the slowest request so far, because releases up to 0.6.0
   * send large chunks even over a slow link.
   */
  async #readChunk(peer: NodeId, body: Uint8Array): Promise<Uint8Array> {
    const { clock } = this.#replicator;
    for (let attempt = 1; ; attempt++) {
      const startMs = clock.monotonicMs();
      const timeoutMs = Math.min(MAX_CHUNK_TIMEOUT_MS, Math.max(CALL_TIMEOUT_MS, 2 * this.#chunkMs));
      try {
        return await this.#options.rpc.call(peer, PEER_SNAPSHOT_READ, body, timeoutMs);
      } catch (error) {
        if (attempt === CHUNK_ATTEMPTS || !(error instanceof KvError && error.retryable)) throw error;
      } finally {
        this.#chunkMs = Math.max(this.#chunkMs, clock.monotonicMs() - startMs);
      }
      await this.#sleep.start(attempt * RETRY_MS);
    }
  }

  /**
   * Polls a peer until it has a snapshot that covers the local applied index. Returns undefined on timeout or
   * abort.
   */
  async #awaitSnapshot(peer: NodeId, wasLeader: boolean): Promise<SnapshotKey | undefined> {
    const { rpc } = this.#options;
    for (let poll = 0; poll < MAX_POLLS && !this.#shouldAbort(wasLeader); poll++) {
      const request = encodeJson({ minIndex: this.minIndex });
      const { made } = parsePeerJson(
        snapshotResponseSchema(),
        await rpc.call(peer, PEER_SNAPSHOT, request, SNAPSHOT_REQUEST_TIMEOUT_MS),
      );
      if (made !== undefined) return made;
      await this.#sleep.start(POLL_MS);
    }
    return undefined;
  }

  #shouldAbort(wasLeader: boolean): boolean {
    return this.#closed || this.#isRepaired || (!wasLeader && this.#replicator.raft.role === 'leader');
  }

  #block(): void {
    let end: () => void = () => undefined;
    const over = new Promise<void>((resolve) => {
      end = resolve;
    });
    this.#blocked = { over, end };
  }

  #unblock(): void {
    this.#blocked?.end();
    this.#blocked = undefined;
  }
}
