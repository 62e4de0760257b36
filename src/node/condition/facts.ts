/**
 * Everything that a node knows about its own health and that of its peers, as one plain record.
 *
 * This folder decides, and does no I/O: assess.ts turns the facts into a condition, policy.ts the condition
 * into what the node does, and successor.ts ranks the next leaders. The parts of the node report facts to
 * replication/health.ts, and background/monitor.ts samples the rest and carries the decisions out.
 */
import type { Configuration, NodeId } from '../../raft/types.ts';
import type { Condition } from '../../service/condition.ts';

/** One measurement of the disk (directory/space_gauge.ts). */
export interface SpaceReading {
  readonly atMs: number;
  readonly freeBytes: number;
  /** The size of the reserve file. */
  readonly reserveBytes: number;
  /** Whether the reserve file was emptied, perhaps before the last start. */
  readonly isReserveSpent: boolean;
  /** What running merges will give back. */
  readonly temporaryBytes: number;
  /** The free space that the store needs to recover from a full disk. */
  readonly neededBytes: number;
  /** Whether a log write or a flush has run out of space. */
  readonly hasFailedWrite: boolean;
  /** Whether work that may free space is pending: a history compaction, a flush or a merge. */
  readonly isFreeing: boolean;
}

/** What a peer has said about itself. */
export interface PeerReport {
  /** The time since it was asked. */
  readonly ageMs: number;
  readonly condition: Condition;
  readonly priority: number;
  readonly uptimeMs: number;
  readonly appliedIndex: number;
  readonly commitIndex: number;
  /** As in `Facts`. Releases before 0.6.0 report neither, and 0.6.0 no delay. */
  readonly longestWaitMs: number | undefined;
  readonly mostDelayMs: number | undefined;
}

/** What a follower says if its link to the leader is slow (background/link_check.ts). */
export interface Complaint {
  readonly priority: number;
  /** How long its small queries to the leader take. */
  readonly tripMs: number;
  /** How long it has taken to send this many bytes to a majority without the leader. */
  readonly probeMs: number;
  readonly probeBytes: number;
}

/** Only a leader knows how a peer replicates. Other nodes list it as inactive, with a match of 0. */
export interface PeerFacts {
  readonly id: NodeId;
  /** Whether it has answered since Raft last checked its quorum. */
  readonly isActive: boolean;
  readonly silentMs: number;
  readonly match: number;
  readonly state: 'probe' | 'replicate' | 'snapshot';
  /** Undefined unless it has answered recently. */
  readonly report: PeerReport | undefined;
  readonly complaint: Complaint | undefined;
}

export interface Facts {
  readonly priority: number;
  readonly electionTimeoutMs: number;
  /** The time that this node has observed. A pause of its process counts as half a second. */
  readonly nowMs: number;

  readonly isStopping: boolean;
  readonly isRemoved: boolean;
  /** The code of the error that has stopped the node for good. */
  readonly failureCode: string | undefined;

  readonly isDamaged: boolean;
  /** Whether the node has deleted its tables to make space for a snapshot. */
  readonly isEmptied: boolean;

  readonly space: SpaceReading | undefined;
  /** When the store was last allowed to free what it had to keep, on the clock of `SpaceReading.atMs`. */
  readonly mayFreeAtMs: number;
  readonly hasRefusedWrite: boolean;
  readonly hasRefusedSnapshot: boolean;

  /** How long any work has been waiting for the disk, and how long of that entries have. */
  readonly waitMs: number;
  readonly blockedMs: number;
  /** The longest wait or flush of the last ten seconds. */
  readonly longestWaitMs: number;
  /** Bounds on what this node's disk and processor add to a typical write (background/delays.ts). */
  readonly leastDelayMs: number;
  readonly mostDelayMs: number;
  /** How long a linearizable read takes on this follower, and how long it has applied no entry. */
  readonly readMs: number;
  readonly sinceApplyMs: number;

  readonly isLeader: boolean;
  /** How long this node has led in its term. */
  readonly tenureMs: number;
  /** How often it has tried to hand its leadership over in that time, and its tenure at the last try. */
  readonly handOvers: number;
  readonly handOverAtMs: number;
  readonly lastIndex: number;
  /** The most bytes of its log that were uncommitted at once in the last ten seconds. */
  readonly queuedBytes: number;
  readonly configuration: Configuration;
  readonly peers: readonly PeerFacts[];
}

type Given = Pick<Facts, 'priority' | 'electionTimeoutMs' | 'configuration'>;

export const initialFacts = (given: Given): Facts => ({
  ...given,
  ...{ nowMs: 0, isStopping: false, isRemoved: false, failureCode: undefined },
  ...{ isDamaged: false, isEmptied: false },
  ...{ space: undefined, mayFreeAtMs: 0, hasRefusedWrite: false, hasRefusedSnapshot: false },
  ...{
    waitMs: 0,
    blockedMs: 0,
    longestWaitMs: 0,
    leastDelayMs: 0,
    mostDelayMs: 0,
    readMs: 0,
    sinceApplyMs: 0,
  },
  ...{ isLeader: false, tenureMs: 0, handOvers: 0, handOverAtMs: 0, lastIndex: 0, queuedBytes: 0, peers: [] },
});
