/**
 * Replaces the store of a follower whose disk is full by the leader's snapshot, once that is small enough.
 *
 * For example, a member with a smaller disk stops in the middle of a bulk load, which is then deleted. The
 * member cannot reach the delete in the log, because the rest of the load comes first. The leader still has
 * those entries, so Raft would send no snapshot.
 *
 * Invariant: the install deletes the node's tables only as any other does (snapshot_space.ts).
 */
import { KvError } from '../../foundation/errors.ts';
import { sleep } from '../../foundation/pacing/sleep.ts';
import type { NodeId } from '../../raft/types.ts';
import { lacksSpace } from '../../service/condition.ts';
import type { NodeStatus } from '../../wire/messages/messages.ts';
import type { PeerRpc } from '../peers/peer_rpc.ts';
import { usableBytesOf } from '../replication/node_status.ts';
import type { Uses } from '../replication/replicator.ts';
import { fetchSnapshot } from './snapshot_fetch.ts';

/**
 * The snapshot must fit in this many rounds in a row. A follower that has applied the delete frees its space
 * meanwhile, and a leader that cannot help is asked for a snapshot no more often.
 */
const PATIENCE_ROUNDS = 3;

type Host = Uses<'applier' | 'health' | 'raft' | 'snapshots' | 'storage'>;

export class FullFollower {
  readonly #host: Host;
  readonly #rpc: PeerRpc;
  readonly #fetchStatus: (id: NodeId) => Promise<NodeStatus>;
  #rounds = 0;

  constructor(host: Host, rpc: PeerRpc, fetchStatus: (id: NodeId) => Promise<NodeStatus>) {
    this.#host = host;
    this.#rpc = rpc;
    this.#fetchStatus = fetchStatus;
  }

  /** Call it about once a second. */
  run(): Promise<void> | undefined {
    const { health, raft, snapshots } = this.#host;
    const { condition } = health;
    // A node without its data fetches a snapshot anyway (repair.ts).
    if (!lacksSpace(condition) || condition.data !== 'whole') this.#rounds = 0;
    else if (raft.role === 'follower' && raft.leader !== 0 && !snapshots.installing)
      return this.#round(raft.leader);
    return undefined;
  }

  async #round(leader: NodeId): Promise<void> {
    const { applier, health, raft, storage, logger } = this.#host;
    try {
      const { appliedIndex, metrics } = await this.#fetchStatus(leader);
      const fits = (metrics['storage_tree_bytes'] ?? 0) < (usableBytesOf(storage, health.facts) ?? 0);
      this.#rounds = fits ? this.#rounds + 1 : 0;
      if (this.#rounds < PATIENCE_ROUNDS) return;
      this.#rounds = 0;
      await fetchSnapshot(this.#host, this.#rpc, leader, {
        minIndex: () => Math.max(appliedIndex, applier.appliedIndex),
        shouldAbort: () => health.condition.life !== 'running' || raft.role === 'leader',
        sleep: (delayMs) => sleep(this.#host, delayMs),
      });
    } catch (error) {
      if (!(error instanceof KvError)) throw error;
      logger.debug("failed to free disk space with the leader's snapshot; retrying", { error });
    }
  }
}
