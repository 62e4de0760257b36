/**
 * The interfaces through which the snapshot code (snapshots.ts, snapshot_installer.ts, snapshot_space.ts)
 * reaches the rest of the node. The replicator is the `SnapshotHost`.
 *
 * The snapshot code is constructed before Raft, the applier and the ready loop. So it must read a field such
 * as `host.raft` when it needs it, and never copy that field in a constructor.
 */
import type { Logger } from '../../foundation/observability/logger.ts';
import type { Clock, Ports, Timers } from '../../foundation/ports.ts';
import type { Config } from '../../foundation/settings/config.ts';
import type { Raft } from '../../raft/raft.ts';
import type { Configuration, NodeId } from '../../raft/types.ts';
import type { Disk } from '../../storage/disk/disk.ts';
import type { NodeStorage } from '../directory/node_storage.ts';
import type { NodeState } from '../node_state.ts';
import type { Applier } from './applier.ts';
import type { Health } from './health.ts';
import type { Copies } from './other_copies.ts';

export interface SnapshotListener {
  damaged(error: unknown, blocksApply: boolean): void;
  /**
   * Returns a promise for the end of a repair if the local data is unusable until then, because it is lost or
   * an entry was only partly applied. Otherwise returns undefined.
   */
  pendingRepair(): Promise<void> | undefined;
  /** Called before the node deletes its tables to fit a snapshot. Reads must then wait for the install. */
  treeDiscarded(): void;
  /**
   * Returns the lowest log index that a snapshot must have reached to repair this node. It is never below the
   * applied index, so that a repair does not undo applied entries.
   */
  minRepairIndex(): number;
  snapshotInstalled(): void;
  /** Returns the size of a peer's tables, or undefined if the peer does not say. */
  treeBytesOf(peer: NodeId): Promise<number | undefined>;
  /** Whether the local state is known to be corrupt or incomplete. */
  isRepairing(): boolean;
  /** Asks the other voters whether they have all entries up to `index`. */
  askForCopies(configuration: Configuration, index: number): Promise<Copies>;
}

export interface SnapshotHost {
  readonly options: { readonly disk: Disk; readonly path: string };
  readonly config: Config;
  readonly ports: Ports;
  readonly clock: Clock;
  readonly timers: Timers;
  readonly logger: Logger;
  readonly listener: SnapshotListener;
  readonly storage: NodeStorage;
  readonly engine: NodeStorage['engine'];
  readonly log: NodeStorage['log'];
  readonly raft: Raft;
  readonly health: Pick<Health, 'assessment'>;
  readonly applier: Applier;
  readonly proposals: { rejectUpToSnapshot(index: number): void };
  readonly readyLoop: {
    restore(state: NodeState): void;
    syncPeers(configuration: Configuration): void;
    schedule(): void;
  };
  readonly fail: (error: unknown) => void;
}
