/**
 * Repairs on-disk corruption by replacing the whole store with a snapshot from a peer.
 *
 * Reads of corrupt data fail with CORRUPT, and other reads continue. If apply hits the corruption, an entry
 * may be partly applied. Reads, flushes and apply then stop (`blocked`) until the snapshot is installed. A
 * leader transfers leadership first. A single node cannot be repaired: reads of the corrupt range keep
 * failing, and an entry that cannot be applied stops the node.
 *
 * The snapshot is fetched over peer RPC instead of Raft, because the local log is intact and keeps growing
 * (Alagappan et al., FAST '18: restore corrupt data from peers, never guess). The snapshot must cover the
 * local applied index, so apply pauses during the fetch. Otherwise steady writes would always outrun it.
 *
 * Invariants:
 * - The snapshot is fully verified before use.
 * - Only one repair runs at a time.
 * - Any step may fail and is retried.
 */

import * as z from 'zod';
import { backoffMs } from '../../foundation/backoff.ts';
import { KvError } from '../../foundation/errors.ts';
import { lazy } from '../../foundation/lazy.ts';
import { InterruptibleSleep } from '../../foundation/sleep.ts';
import { hasNoPeers } from '../../raft/configuration.ts';
import type { NodeId } from '../../raft/types.ts';
import type { SnapshotFile, SnapshotKey } from '../../storage/snapshot/snapshot_store.ts';
import { encodeJson, PEER_SNAPSHOT, PEER_SNAPSHOT_READ, type PeerOperation } from '../../wire/peer_codec.ts';
import type { PeerRpc } from '../peers/peer_rpc.ts';
import { parsePeerJson } from '../peers/peer_rpc.ts';
import type { Replicator } from '../replication/replicator.ts';

const CALL_TIMEOUT_MS = 5_000;
/**
 * Kept short: a peer responds to a snapshot request immediately or not at all, and another peer may be
 * available.
 */
const SNAPSHOT_REQUEST_TIMEOUT_MS = 1_000;
const POLL_MS = 200;
const RETRY_MS = 1_000;
/**
 * Maximum retry backoff. A snapshot pushed by the leader also repairs the store, so retries must not keep
 * interrupting it.
 */
const MAX_RETRY_MS = 10_000;
const CHUNK_BYTES = 512 * 1024;
/** Maximum number of polls while waiting for a snapshot. */
const MAX_POLLS = 1_500;

const snapshotRequestSchema = lazy(() => z.object({ minIndex: z.number().int().min(0) }));
/** `made` is absent while the peer is still creating the snapshot. */
const snapshotResponseSchema = lazy(() =>
  z.object({
    made: z
      .object({ index: z.number(), term: z.number(), sizeBytes: z.number() })
      .optional()
      .transform((made): SnapshotKey | undefined => made),
  }),
);
const chunkRequestSchema = lazy(() =>
  z.object({ index: z.number().int().min(0), offset: z.number().int().min(0) }),
);

interface RepairOptions {
  readonly rpc: PeerRpc;
  /** Transfers leadership to another node. */
  readonly transferLeadership: () => Promise<void>;
}

export class Repair {
  readonly #replicator: Replicator;
  readonly #options: RepairOptions;
  #running = false;
  #closed = false;
  #stuckIndex = 0;
  #blocked: { readonly over: Promise<void>; readonly end: () => void } | undefined;
  readonly #sleep: InterruptibleSleep;

  constructor(replicator: Replicator, options: RepairOptions) {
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

  /**
   * Reports corruption and starts a repair. Stops the node if apply is stuck and there is no peer.
   * @param stuck true if the error occurred while applying the next entry
   */
  reportCorruption(error: unknown, stuck: boolean): void {
    if (this.#closed) return;
    const { raft, applier, logger } = this.#replicator;
    const isSingleNode = hasNoPeers(raft.status().configuration, raft.id);
    if (isSingleNode && stuck) return this.#replicator.fail(error);
    // Blocked without a repair means `markDataLost`, where no entry is partly applied.
    if (stuck && (this.#running || this.#blocked === undefined)) this.#stuckIndex = applier.appliedIndex + 1;
    if (stuck && this.#blocked === undefined) this.#block();
    if (this.#running) return;
    this.#running = true;
    this.#replicator.health.setDamaged(true);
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
    const { applier, snapshots } = this.#replicator;
    if (operation === PEER_SNAPSHOT_READ) {
      const { index, offset } = parsePeerJson(chunkRequestSchema(), body);
      const bytes = snapshots.read(index, offset, CHUNK_BYTES);
      if (bytes === undefined) throw new KvError('NOT_FOUND', `no snapshot at index ${index} on this node`);
      return bytes;
    }
    const { minIndex } = parsePeerJson(snapshotRequestSchema(), body);
    const latest = snapshots.latest();
    if (latest !== undefined && latest.index >= minIndex) {
      const { index, term, sizeBytes } = latest;
      return encodeJson({ made: { index, term, sizeBytes } });
    }
    if (this.#running)
      throw new KvError(
        'UNAVAILABLE',
        'cannot serve a snapshot for repair: the store of this node is also corrupt',
      );
    if (applier.appliedIndex < minIndex)
      throw new KvError(
        'UNAVAILABLE',
        `cannot serve a snapshot for repair: this node has not applied index ${minIndex} yet`,
      );
    snapshots.createInBackground(applier);
    return encodeJson({});
  }

  async #run(): Promise<void> {
    const { logger, applier } = this.#replicator;
    for (let failures = 0; !this.#closed; failures++) {
      try {
        // The install resumes apply, which may hit new corruption before the attempt returns.
        if ((await this.#repair()) && applier.appliedIndex >= this.#stuckIndex) {
          this.#running = false;
          this.#stuckIndex = 0;
          this.#replicator.health.setDamaged(false);
          this.#unblock();
          return;
        }
      } catch (error) {
        logger.warn('failed to repair the corrupt store; retrying', { error });
      }
      await this.#sleep.start(backoffMs(RETRY_MS, MAX_RETRY_MS, failures));
    }
  }

  /** Makes one repair attempt. Returns false if no peer could help or the node's state changed meanwhile. */
  async #repair(): Promise<boolean> {
    const { raft, applier, snapshots } = this.#replicator;
    const peers = raft
      .status()
      .configuration.members.map(({ id }) => id)
      .filter((id) => id !== raft.id)
      .sort((a, b) => Number(b === raft.leader) - Number(a === raft.leader));
    if (peers.length === 0) return false;
    await this.#tryTransferLeadership();
    await applier.pause();
    try {
      return await this.#repairFromOneOf(peers);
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

  async #repairFromOneOf(peers: readonly NodeId[]): Promise<boolean> {
    const { raft, logger } = this.#replicator;
    const wasLeader = raft.role === 'leader';
    for (const peer of peers) {
      try {
        const file = await this.#fetch(peer, wasLeader);
        if (file !== undefined) return await this.#replaceWith(file);
      } catch (error) {
        if (this.#closed) return false;
        logger.warn("failed to repair the store from a peer's snapshot", { peer, error });
      }
      if (this.#shouldAbort(wasLeader)) return false;
    }
    return false;
  }

  /**
   * Downloads a snapshot from a peer.
   * @param wasLeader whether this node was leader at the start. A node elected meanwhile aborts, to resume
   * apply and transfer leadership.
   */
  async #fetch(peer: NodeId, wasLeader: boolean): Promise<SnapshotFile | undefined> {
    const made = await this.#awaitSnapshot(peer, wasLeader);
    if (made === undefined) return undefined;
    const { rpc } = this.#options;
    const store = this.#replicator.storage.snapshots;
    let offset = store.receive(made, 0, new Uint8Array(0));
    while (offset < made.sizeBytes) {
      if (this.#shouldAbort(wasLeader)) return undefined;
      const body = encodeJson({ index: made.index, offset });
      const bytes = await rpc.call(peer, PEER_SNAPSHOT_READ, body, CALL_TIMEOUT_MS);
      if (bytes.length === 0)
        throw new KvError(
          'PROTOCOL',
          `snapshot download truncated: the peer sent an empty chunk at offset ${offset}`,
        );
      const next = store.receive(made, offset, bytes);
      if (next < offset)
        throw new KvError('UNAVAILABLE', 'snapshot download aborted: the leader is sending another snapshot');
      // Backpressure: wait for disk writes to catch up.
      if (next === offset) await this.#sleep.start(POLL_MS);
      offset = next;
    }
    return store.finishIncoming();
  }

  /**
   * Polls a peer until it has a snapshot that covers the local applied index. Returns undefined on timeout or
   * abort.
   */
  async #awaitSnapshot(peer: NodeId, wasLeader: boolean): Promise<SnapshotKey | undefined> {
    const { applier } = this.#replicator;
    const { rpc } = this.#options;
    for (let poll = 0; poll < MAX_POLLS && !this.#shouldAbort(wasLeader); poll++) {
      const request = encodeJson({ minIndex: Math.max(applier.appliedIndex, this.#stuckIndex) });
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
    return this.#closed || (!wasLeader && this.#replicator.raft.role === 'leader');
  }

  async #replaceWith(file: SnapshotFile): Promise<boolean> {
    const { raft, log, applier, snapshots } = this.#replicator;
    const { restore } = this.#replicator.readyLoop;
    for (let poll = 0; poll < MAX_POLLS && !this.#closed; poll++) {
      if (applier.appliedIndex > file.index) return false;
      const ready = raft.commitIndex >= file.index || log.lastIndex() < file.index;
      if (ready && !snapshots.installing) {
        await snapshots.repairWith(file, raft, applier, restore);
        return true;
      }
      await this.#sleep.start(POLL_MS);
    }
    return false;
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
