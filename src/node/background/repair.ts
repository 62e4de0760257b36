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
 * local applied index, so apply pauses during the fetch. Without that pause, steady writes would keep the
 * local applied index ahead of every snapshot.
 *
 * A node that has emptied its tree to make space (snapshot_space.ts) recovers in the same way.
 *
 * A single node rejects writes that must read a damaged block, and its snapshots fail. It flushes its
 * memtable when it is quiet or stops, so that the next start need not read the block to replay a write. A key
 * whose separated value is damaged can be overwritten or deleted, unless the call asks for the old value.
 *
 * Invariants:
 * - The snapshot is fully verified before use.
 * - Only one repair runs at a time.
 * - Any step may fail and is retried.
 */

import * as z from 'zod';
import { hasCode, KvError } from '../../foundation/errors.ts';
import { lazy } from '../../foundation/lazy.ts';
import { backoffMs } from '../../foundation/pacing/backoff.ts';
import { InterruptibleSleep } from '../../foundation/pacing/sleep.ts';
import { withSalvageAdvice } from '../../foundation/wording/salvage_advice.ts';
import { hasNoPeers } from '../../raft/configuration.ts';
import type { NodeId } from '../../raft/types.ts';
import { encodeJson, PEER_SNAPSHOT_READ, PEER_STATUS, type PeerOperation } from '../../wire/peer_codec.ts';
import type { PeerRpc } from '../peers/peer_rpc.ts';
import { parsePeerJson } from '../peers/peer_rpc.ts';
import type { Uses } from '../replication/replicator.ts';
import { fetchSnapshot } from './snapshot_fetch.ts';

const CALL_TIMEOUT_MS = 5_000;
const POLL_MS = 200;
const RETRY_MS = 1_000;
/**
 * The longest delay between two attempts to fetch a snapshot for a repair. The leader may be sending a
 * snapshot through Raft meanwhile, which repairs the store too. The delay grows this long so that the
 * attempts do not keep interrupting that transfer.
 */
const MAX_RETRY_MS = 10_000;
const CHUNK_BYTES = 512 * 1024;

const snapshotRequestSchema = lazy(() => z.object({ minIndex: z.number().int().min(0) }));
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
  /**
   * True if all corruption reported so far lies in files that the LSM tree has marked as damaged. A single
   * node cannot fetch a snapshot, but it then counts as repaired once those files have left the tree.
   */
  #isInListedFiles = false;
  /**
   * How many snapshots this node had installed when corruption or data loss was last reported. The repair is
   * complete only once that count has risen, because an earlier install cannot have fixed the damage.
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
   * A promise that reads and flushes must wait for. It is defined while the store cannot be trusted:
   * corruption has interrupted an entry halfway through being applied, or the applied data is lost. It
   * resolves when the repair ends.
   */
  get blocked(): Promise<void> | undefined {
    return this.#blocked?.over;
  }

  /** True from the first corruption report until the repair completes. */
  get active(): boolean {
    return this.#running;
  }

  /**
   * Blocks reads on a node that has lost all its applied data, as when its damaged tree was set aside at
   * startup (damaged_storage.ts). This does not start the repair. To start it, call `reportCorruption` once
   * the peers are reachable.
   */
  markDataLost(): void {
    if (this.#blocked === undefined) this.#block();
  }

  /**
   * Starts the recovery of a node that has emptied its tree to make space for a snapshot. Blocks reads until
   * a snapshot is installed. Whenever the leader is not sending one, the node fetches one itself.
   */
  replaceDiscardedTree(): void {
    this.markDataLost();
    this.#replicator.health.note({ isEmptied: true });
    this.#installsAtReport = this.#replicator.snapshots.installedCount;
    if (!this.#running) void this.#run();
  }

  /**
   * The lowest log index that a peer's snapshot must have reached to repair this store. The snapshot must
   * cover every entry that this node has applied, even in part.
   */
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
    const isOnlyMember = hasNoPeers(raft.status().configuration, raft.id);
    if (isOnlyMember && stuck)
      return this.#replicator.fail(error instanceof KvError ? withSalvageAdvice(error) : error);
    // `stuck` means that corruption interrupted the applying of the next entry. That entry may be partly
    // applied, so the repairing snapshot must cover it too. The exception is a node that has lost all its
    // data (`markDataLost`) and has not begun its repair: such a node has applied no part of the entry.
    if (stuck && (this.#running || this.#blocked === undefined)) this.#stuckIndex = applier.appliedIndex + 1;
    if (stuck && this.#blocked === undefined) this.#block();
    // Remember how many snapshots are installed, because only a later install repairs this corruption. Do so
    // even during a repair if applying an entry has failed. An install resumes applying, which may meet new
    // corruption before the repair has ended.
    if (stuck || !this.#running) this.#installsAtReport = this.#replicator.snapshots.installedCount;
    const isListed = !stuck && (this.#replicator.engine.stats().tree.damagedFiles ?? 0) > 0;
    this.#isInListedFiles = isListed && (this.#isInListedFiles || !this.#running);
    if (this.#running) return;
    this.#replicator.health.note({ isDamaged: true });
    logger.error(
      isOnlyMember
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
    // A peer that is offered a snapshot may delete its own data to make space for it. So offer none while
    // this node is installing a snapshot itself, because that install may delete the tables that the offer
    // relies on.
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
   * Whether the repair is done. That is so once a snapshot has been installed since corruption was last
   * reported, whether this node fetched it or the leader sent it. On a single node, it is so once the damaged
   * files have left the tree.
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
    for (let failures = 0; !this.#closed && !this.#isRepaired;) {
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

  /** Makes one attempt to replace the corrupt store with a peer's snapshot. Asks the leader first. */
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
   * Tries to transfer leadership, because a leader cannot apply entries during its repair. The repair
   * continues even if no other voter takes over, because a learner can provide the snapshot too.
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
        // This node's disk has no space for the snapshot. Do not try the other peers, whose snapshots would
        // not fit either.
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
   * Downloads and installs a snapshot from a peer.
   * @param wasLeader Whether this node was the leader when the repair attempt began. A node that is elected
   * during the download aborts it, so that it can resume applying and transfer its leadership.
   */
  #installFrom(peer: NodeId, wasLeader: boolean): Promise<void> {
    return fetchSnapshot(this.#replicator, this.#options.rpc, peer, {
      minIndex: () => this.minIndex,
      shouldAbort: () => this.#shouldAbort(wasLeader),
      sleep: (delayMs) => this.#sleep.start(delayMs),
    });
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
