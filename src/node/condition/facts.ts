/**
 * Everything that a node knows about its own health and that of its peers, as one plain record.
 *
 * For example, `waitMs: 4000` says that some work has waited four seconds for the disk. Whether that is a
 * stall is decided elsewhere, by pure functions that a test can call with any record of facts.
 *
 * This folder holds those functions, and does no I/O: assess.ts turns the facts into a condition, policy.ts
 * the condition into what the node does, and successor.ts ranks the next leaders. The parts of the node
 * report facts to replication/health.ts, and background/monitor.ts samples the rest and carries the decisions
 * out.
 */
import type { Configuration, NodeId } from '../../raft/types.ts';
import type { Condition } from '../../service/condition.ts';

/** One measurement of the disk (directory/space_gauge.ts). */
export interface SpaceReading {
  readonly atMs: number;
  readonly freeBytes: number;
  /** The size of the reserve file. */
  readonly reserveBytes: number;
  /**
   * Whether the reserve file has been emptied to free disk space, in this run of the node or an earlier one.
   */
  readonly isReserveSpent: boolean;
  /** The bytes that running merges occupy and will free when they finish. */
  readonly temporaryBytes: number;
  /**
   * The log's applied entries that still await their flush, less the entries that are logged but not applied.
   * Each entry after `appliedBytes`, the applier's total, then counts twice (replication/disk_budget.ts).
   */
  readonly unflushedBytes: number;
  readonly appliedBytes: number;
  /** The free space that the store needs to recover from a full disk. */
  readonly neededBytes: number;
  /** Whether a log write or a flush has run out of space. */
  readonly hasFailedWrite: boolean;
  /** Whether work that may free space is pending: a history compaction, a flush or a merge. */
  readonly isFreeing: boolean;
}

/** The status that a peer has reported when this node polled it. */
export interface PeerReport {
  /** The time since this node requested the report. */
  readonly ageMs: number;
  readonly condition: Condition;
  readonly priority: number;
  readonly uptimeMs: number;
  readonly appliedIndex: number;
  readonly commitIndex: number;
  /**
   * `longestWaitMs` is the peer's longest recent wait for its disk. `mostDelayMs` is an upper bound on what
   * its disk and CPU add to a write's latency.
   */
  readonly longestWaitMs: number;
  readonly mostDelayMs: number;
  /** The limit that the peer's disk sets for this node's proposals (replication/disk_budget.ts). */
  readonly limitBytes: number;
  /** The size of the largest tree that the peer's disk could hold in place of its store. */
  readonly usableBytes: number;
}

/**
 * What this node knows about one peer. Only a leader knows a peer's replication progress. On other nodes,
 * `isActive` is false and `match` is 0.
 */
export interface PeerFacts {
  readonly id: NodeId;
  /** Whether the peer has answered since Raft last checked its quorum. */
  readonly isActive: boolean;
  readonly silentMs: number;
  readonly match: number;
  readonly state: 'probe' | 'replicate' | 'snapshot';
  /** The peer's status. Undefined unless the peer has recently answered a poll. */
  readonly report: PeerReport | undefined;
}

export interface Facts {
  readonly priority: number;
  readonly electionTimeoutMs: number;
  /**
   * The time by which waits are judged. It is not a real clock: each sample of background/monitor.ts advances
   * it by the time since the last sample, but by at most half a second. So a pause of the process is not
   * blamed on the disk or the peers.
   */
  readonly nowMs: number;

  readonly isStopping: boolean;
  readonly isRemoved: boolean;
  /** The code of the error that has stopped the node for good. */
  readonly failureCode: string | undefined;

  readonly isDamaged: boolean;
  /** Whether the node has deleted its tables to make space for a snapshot. */
  readonly isEmptied: boolean;

  readonly space: SpaceReading | undefined;
  /**
   * An embedded store that is opened without history limits drops no history until its first write. This is
   * the time of that write, on the same clock as `SpaceReading.atMs`. If the disk was `full`, the store then
   * tries again to free space, because it may now drop history.
   */
  readonly mayFreeAtMs: number;
  readonly hasRefusedWrite: boolean;
  readonly hasRefusedAppend: boolean;
  readonly hasRefusedSnapshot: boolean;

  /**
   * `waitMs` is how long a sync, flush, append or apply has been waiting for the disk. `blockedMs` is
   * similar, but counts only the time for which log entries have been held up: waiting to be appended,
   * waiting for space, or waiting to be applied.
   */
  readonly waitMs: number;
  readonly blockedMs: number;
  /** The largest `waitMs`, or the longest running time of a flush, in the last ten seconds. */
  readonly longestWaitMs: number;
  /**
   * A lower and an upper bound on the latency that this node's disk and CPU add to a typical write
   * (background/delays.ts). `diskDelayMs` is the disk's part of the lower bound.
   */
  readonly leastDelayMs: number;
  readonly diskDelayMs: number;
  readonly mostDelayMs: number;
  /**
   * `readMs` is how long a linearizable read takes on this follower. `sinceApplyMs` is the time since it last
   * applied an entry.
   */
  readonly readMs: number;
  readonly sinceApplyMs: number;

  readonly isLeader: boolean;
  /** How long this node has led in its term. */
  readonly tenureMs: number;
  /**
   * `handOvers` counts the leadership transfers that this leader has attempted in its term. `handOverAtMs` is
   * how long it had been leading at the last attempt.
   */
  readonly handOvers: number;
  readonly handOverAtMs: number;
  readonly lastIndex: number;
  readonly configuration: Configuration;
  readonly peers: readonly PeerFacts[];
}

type Given = Pick<Facts, 'priority' | 'electionTimeoutMs' | 'configuration'>;

export const initialFacts = (given: Given): Facts => ({
  ...given,
  nowMs: 0,
  isStopping: false,
  isRemoved: false,
  failureCode: undefined,
  isDamaged: false,
  isEmptied: false,
  space: undefined,
  mayFreeAtMs: 0,
  hasRefusedWrite: false,
  hasRefusedAppend: false,
  hasRefusedSnapshot: false,
  waitMs: 0,
  blockedMs: 0,
  longestWaitMs: 0,
  leastDelayMs: 0,
  diskDelayMs: 0,
  mostDelayMs: 0,
  readMs: 0,
  sinceApplyMs: 0,
  isLeader: false,
  tenureMs: 0,
  handOvers: 0,
  handOverAtMs: 0,
  lastIndex: 0,
  peers: [],
});
