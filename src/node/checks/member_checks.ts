/**
 * Wires together the three checks that catch a member whose data is not what its peers assume. Raft itself
 * trusts every member's disk, so it would not notice. Each check can stop the node with MEMBER_STATE_LOST.
 *
 * - start_check.ts detects a directory that was wiped or restored from a backup, by its epoch.
 * - fork_check.ts detects a log from a different history, as after a second bootstrap.
 * - hash_check.ts detects keys that differ from those of the other members.
 *
 * The node passes every peer frame through `admits`, and calls `run` once a second.
 */

import { BoundedWarnings } from '../../foundation/observability/logger.ts';
import type { NodeId } from '../../raft/types.ts';
import { FRAME_RAFT, FRAME_TIME } from '../../wire/peer_codec.ts';
import type { EpochRecord } from '../directory/epoch_record.ts';
import type { PeerRpc } from '../peers/peer_rpc.ts';
import type { StatusResponders } from '../peers/status_queries.ts';
import type { Uses } from '../replication/replicator.ts';
import { ForkCheck } from './fork_check.ts';
import { HashCheck, type HashCheckOptions } from './hash_check.ts';
import { StartCheck } from './start_check.ts';

type Host = Uses<
  'applier' | 'engine' | 'pendingInstall' | 'raft' | 'readyLoop' | 'stateMachine' | 'storage' | 'waiters'
>;

export class MemberChecks {
  readonly start: StartCheck;
  readonly forks: ForkCheck;
  readonly hashes: HashCheck;
  /**
   * The handlers for peers' queries about this node's epoch, log history and key hashes, by the query's name.
   */
  readonly responders: StatusResponders;

  constructor(
    replicator: Host,
    rpc: PeerRpc,
    record: EpochRecord,
    raiseAlarm: HashCheckOptions['raiseAlarm'],
  ) {
    const { config, ports, clock, timers, logger, engine, stateMachine, raft, applier, readyLoop } =
      replicator;
    this.start = new StartCheck({
      record,
      raft,
      rpc,
      timers,
      random: ports.random,
      logger,
      path: replicator.options.path,
      keepsAcknowledged: config.storage.durability === 'fsync',
      bootstrapsWithMajority: config.membership.bootstrapWithMajority,
      isForked: (peer) => this.forks.isForked(peer),
      onLogEnd: (id, lastIndex) => {
        raft.followerLostEntries(id, lastIndex);
        readyLoop.scheduleIfNeeded();
      },
      onFailure: replicator.fail,
    });
    const stop = (problem: string, remedy?: string): void => this.start.stopForGood(problem, remedy);
    this.forks = new ForkCheck({
      record: replicator.storage.lineage,
      raft,
      applier,
      rpc,
      clock,
      logger,
      stop,
    });
    this.hashes = new HashCheck({
      raft,
      applier,
      rpc,
      clock,
      timers,
      logger,
      raiseAlarm,
      engine,
      stateMachine,
      waiters: replicator.waiters,
      pendingInstall: replicator.pendingInstall,
      check: replicator.checkOpen,
      warnings: new BoundedWarnings(logger, clock),
      intervalMs: config.node.rangeHashIntervalMs,
      stop,
    });
    this.responders = {
      epoch: (query) => this.start.answer(query),
      lineage: (query) => this.forks.answer(query),
      rangeHash: (query) => this.hashes.answer(query),
    };
  }

  /**
   * Whether to process a peer's frame. Drops Raft and clock frames from a peer whose log has diverged, and
   * all Raft frames until the peers have confirmed that this node has lost no state.
   */
  admits(from: NodeId, payload: Uint8Array): boolean {
    const changesState = payload[0] === FRAME_RAFT || payload[0] === FRAME_TIME;
    return !(changesState && this.forks.isForked(from)) && this.start.admits(from, payload);
  }

  /** Starts the due comparisons of log histories and key hashes with the peers. Call about once a second. */
  run(): void {
    this.forks.run();
    this.hashes.run();
  }
}
