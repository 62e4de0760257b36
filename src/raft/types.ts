/**
 * The input and output types of the Raft core.
 *
 * The core (raft.ts) is a synchronous state machine: `step(message)` or `tick()` in, `Ready` out. It does no
 * I/O, reads no clock and has no randomness of its own. Its constructor receives a log, a snapshot source and
 * a random function.
 *
 * Indexes and terms are safe integers starting at 1; 0 means none.
 */

/** A member id: a positive safe integer, never reused within a cluster. 0 means none. */
export type NodeId = number;

export const ENTRY_COMMAND = 0;
export const ENTRY_NOOP = 1;
export const ENTRY_CONFIGURATION = 2;
export type EntryKind = typeof ENTRY_COMMAND | typeof ENTRY_NOOP | typeof ENTRY_CONFIGURATION;

export interface Entry {
  readonly index: number;
  readonly term: number;
  readonly kind: EntryKind;
  /**
   * Opaque to the core unless the kind is ENTRY_CONFIGURATION (see configuration.ts). Must not be modified
   * once passed to the core.
   */
  readonly data: Uint8Array;
}

/**
 * The Raft state persisted alongside the entries. The term never decreases, the vote is fixed within a term,
 * and the commit index is only a hint.
 */
export interface HardState {
  readonly term: number;
  readonly vote: NodeId;
  readonly commit: number;
}

/** A node as its cluster lists it. */
export interface Member {
  readonly id: NodeId;
  /** The HOST:PORT that peers connect to. */
  readonly peerAddress: string;
  /** The HOST:PORT that clients connect to. */
  readonly clientAddress: string;
}

/**
 * A cluster membership. While `votersOutgoing` is not empty, the configuration is joint (C_old,new; Raft
 * paper, section 6): a quorum needs majorities of both `voters` and `votersOutgoing`. `members` describes
 * every voter and learner.
 */
export interface Configuration {
  readonly voters: readonly NodeId[];
  readonly votersOutgoing: readonly NodeId[];
  readonly learners: readonly NodeId[];
  readonly members: readonly Member[];
  /** The largest id ever given to a member: ids are never reused. */
  readonly lastId: NodeId;
}

export interface SnapshotMeta {
  /** The last entry that the snapshot covers. */
  readonly index: number;
  readonly term: number;
  /** The active configuration at `index`. */
  readonly configuration: Configuration;
  /** Length of the snapshot's bytes. */
  readonly sizeBytes: number;
}

/**
 * The core's read interface to the log. All methods are synchronous: recent entries come from memory, older
 * ones from the page cache.
 */
export interface RaftLog {
  /** Returns the index of the first retained entry, or lastIndex() + 1 if the log is empty. */
  firstIndex(): number;
  lastIndex(): number;
  /**
   * Returns the term at `index`, for indexes from firstIndex() - 1 to lastIndex(), otherwise undefined. Index
   * 0 has term 0.
   */
  term(index: number): number | undefined;
  /**
   * Returns the entries [from, to), limited to `maxBytes` of data but at least one.
   * REQUIRES: firstIndex() <= from < to <= lastIndex() + 1.
   */
  entries(from: number, to: number, maxBytes: number): Entry[];
}

/** Supplies the snapshots that the core sends to followers. */
export interface SnapshotSource {
  /**
   * Returns the newest complete snapshot. If it returns undefined, the core requests one through
   * `Ready.snapshotWanted`.
   */
  latest(): SnapshotMeta | undefined;
  /**
   * Returns up to `maxBytes` at `offset` of the snapshot at `index`, or undefined if it was deleted.
   * It returns no bytes if they are not ready, and the follower then asks again.
   */
  read(index: number, offset: number, maxBytes: number): Uint8Array | undefined;
}

interface MessageBase {
  readonly from: NodeId;
  readonly to: NodeId;
  readonly term: number;
}
export interface PreVoteRequest extends MessageBase {
  readonly type: 'preVoteRequest';
  readonly lastIndex: number;
  readonly lastTerm: number;
}
export interface PreVoteResponse extends MessageBase {
  readonly type: 'preVoteResponse';
  readonly granted: boolean;
}
export interface VoteRequest extends MessageBase {
  readonly type: 'voteRequest';
  readonly lastIndex: number;
  readonly lastTerm: number;
  /**
   * True for an election started by a leadership transfer. The receiver must then ignore leader stickiness.
   */
  readonly transfer: boolean;
}
export interface VoteResponse extends MessageBase {
  readonly type: 'voteResponse';
  readonly granted: boolean;
}
export interface AppendRequest extends MessageBase {
  readonly type: 'appendRequest';
  readonly prevIndex: number;
  readonly prevTerm: number;
  readonly commit: number;
  readonly entries: readonly Entry[];
}
export interface AppendResponse extends MessageBase {
  readonly type: 'appendResponse';
  readonly rejected: boolean;
  /** On success, the last index known to match. On rejection, the `prevIndex` of the rejected append. */
  readonly index: number;
  /**
   * On rejection, the last index at which the follower's log may match (the conflict optimization of the Raft
   * paper, section 5.3).
   */
  readonly hintIndex: number;
  readonly hintTerm: number;
}
export interface HeartbeatRequest extends MessageBase {
  readonly type: 'heartbeatRequest';
  readonly commit: number;
  /**
   * The ReadIndex round, or 0 if no read is pending. The response echoes it to confirm leadership for all
   * rounds up to it.
   */
  readonly readRound: number;
}
interface HeartbeatResponse extends MessageBase {
  readonly type: 'heartbeatResponse';
  readonly readRound: number;
}
interface ReadIndexRequest extends MessageBase {
  readonly type: 'readIndexRequest';
  readonly context: number;
}
export interface ReadIndexResponse extends MessageBase {
  readonly type: 'readIndexResponse';
  readonly context: number;
  /**
   * The read index, or 0 if the request must be retried, for example because the responder is no longer the
   * leader.
   */
  readonly index: number;
}
export interface SnapshotChunkRequest extends MessageBase {
  readonly type: 'snapshotChunkRequest';
  readonly snapshot: SnapshotMeta;
  readonly offset: number;
  readonly data: Uint8Array;
}
export interface SnapshotChunkResponse extends MessageBase {
  readonly type: 'snapshotChunkResponse';
  readonly snapshotIndex: number;
  /** The offset that the follower needs next, which lets an interrupted transfer resume. */
  readonly nextOffset: number;
}
interface TimeoutNowRequest extends MessageBase {
  readonly type: 'timeoutNowRequest';
}
export type Message =
  | PreVoteRequest
  | PreVoteResponse
  | VoteRequest
  | VoteResponse
  | AppendRequest
  | AppendResponse
  | HeartbeatRequest
  | HeartbeatResponse
  | ReadIndexRequest
  | ReadIndexResponse
  | SnapshotChunkRequest
  | SnapshotChunkResponse
  | TimeoutNowRequest;

/**
 * The result of `readIndex(context)`. The read may be served once `index` is applied. Index 0 means retry.
 */
export interface ReadState {
  readonly context: number;
  readonly index: number;
}

export interface SnapshotChunk {
  readonly from: NodeId;
  readonly snapshot: SnapshotMeta;
  readonly offset: number;
  readonly data: Uint8Array;
  /** True for the chunk that ends the snapshot. */
  readonly last: boolean;
}

/**
 * A batch of work from the Raft core for the ready loop.
 *
 * Contract:
 * - `hardState` and `entries` are written to the log in `Ready` order.
 * - `messages` may be sent immediately.
 * - `messagesAfterAppend` must wait until the hard state and entries of this and all earlier batches are
 *   durable.
 * - Once they are, the caller invokes `raft.appended(term, index)` with `appendTerm` and the last entry's
 *   index.
 * - Entries in `committed` are committed and locally durable. They may be applied immediately, in order,
 *   exactly once.
 */
export interface Ready {
  /**
   * True if this `Ready` must be fsynced before its `messagesAfterAppend` are sent, because it has entries or
   * changes the term or vote. If false, those messages wait only for earlier syncs. A change to
   * `hardState.commit` alone may be written lazily, since it is only a hint.
   */
  readonly mustSync: boolean;
  /** The new hard state, or undefined if it is unchanged. */
  readonly hardState: HardState | undefined;
  /**
   * Entries to append. If the first is at or below the log's last index, it overwrites the log from there on.
   */
  readonly entries: readonly Entry[];
  /**
   * The term in which this `Ready` was created. Pass it back to `appended`, to guard against the ABA race of
   * asynchronous appends.
   */
  readonly appendTerm: number;
  readonly messages: readonly Message[];
  readonly messagesAfterAppend: readonly Message[];
  readonly committed: readonly Entry[];
  readonly readStates: readonly ReadState[];
  /**
   * Incoming snapshot chunks to store, one at a time. The core accepts the next chunk after
   * `raft.snapshotChunkStored`, or after `raft.snapshotInstalled` for the `last` chunk. Between a `last`
   * chunk and that call, it appends and commits nothing.
   */
  readonly snapshotChunks: readonly SnapshotChunk[];
  /** If non-zero, a follower needs a snapshot covering at least this index, and the source has none. */
  readonly snapshotWanted: number;
}

export type Role = 'leader' | 'follower' | 'candidate' | 'preCandidate';

export interface RaftStatus {
  readonly id: NodeId;
  readonly role: Role;
  readonly term: number;
  readonly leader: NodeId;
  readonly commit: number;
  readonly lastIndex: number;
  /** The size of the entries not known to be committed. */
  readonly uncommittedBytes: number;
  readonly configuration: Configuration;
  /** The replication progress of each peer. Empty unless this node is the leader. */
  readonly progress: readonly {
    readonly id: NodeId;
    readonly match: number;
    readonly next: number;
    readonly state: 'probe' | 'replicate' | 'snapshot';
    readonly recentlyActive: boolean;
  }[];
}

/** Counters since startup, for metrics. */
export interface RaftCounts {
  /** Elections that this node has begun. */
  elections: number;
  /** ReadIndex rounds started, including those of a sole voter, which need no heartbeats. */
  readRounds: number;
  /** Snapshots that a follower has received in full. */
  snapshotsSent: number;
}

export interface RaftOptions {
  readonly id: NodeId;
  readonly log: RaftLog;
  readonly snapshots: SnapshotSource;
  readonly hardState: HardState;
  /** The configuration at the start of the log, from the snapshot. The core scans the log for later ones. */
  readonly configuration: Configuration;
  /** Everything up to this index is applied already. */
  readonly applied: number;
  /**
   * Ticks without a leader before an election; the actual value is drawn from [electionTicks, 2 *
   * electionTicks).
   */
  readonly electionTicks: number;
  readonly heartbeatTicks: number;
  /** The maximum bytes of entries in one append message. */
  readonly maxAppendBytes: number;
  /** The maximum bytes of unacknowledged entries per follower. */
  readonly maxInflightBytes: number;
  /** The maximum bytes of uncommitted entries, across all terms. Beyond it, `propose` rejects. */
  readonly maxUncommittedBytes: number;
  readonly snapshotChunkBytes: number;
  /** Uniform in [0, 1). */
  readonly random: () => number;
  /** Returns the data of the no-op entry that opens a term. Defaults to none. */
  readonly termMark?: (() => Uint8Array) | undefined;
}

export type ProposeResult =
  | { readonly ok: true; readonly term: number; readonly index: number }
  | {
      readonly ok: false;
      readonly reason:
        | 'notLeader'
        | 'transferring'
        | 'overloaded'
        | 'changeInProgress'
        | 'invalidChange'
        | 'addressInUse'
        | 'learnerNotReady';
      readonly message?: string;
    };

export type ConfigurationChange =
  | { readonly type: 'addLearner'; readonly member: Omit<Member, 'id'> }
  | { readonly type: 'promote'; readonly id: NodeId }
  | { readonly type: 'remove'; readonly id: NodeId }
  /** Removes the voter `id` and promotes the caught-up learner `by` in its place. */
  | { readonly type: 'replace'; readonly id: NodeId; readonly by: NodeId }
  | { readonly type: 'updateAddresses'; readonly member: Member };

/** The interface of the Raft core, implemented by `Raft` in raft.ts. */
export interface RaftCore {
  /**
   * Advances logical time by one tick.
   * @param missedTicks Ticks skipped while the process was paused. Only the heartbeat timer counts them.
   */
  tick(missedTicks?: number): void;
  /** Handles a message from a peer. Unknown senders and stale terms never cause an exception. */
  step(message: Message): void;
  /** Appends one command entry per element, in order; `index` is the first one's. Leader only. */
  propose(data: readonly Uint8Array[]): ProposeResult;
  proposeConfiguration(change: ConfigurationChange): ProposeResult;
  /**
   * The fast path of an idle single-node leader: returns the next entry for a command, without changing any
   * state. Returns undefined if the caller must use `propose`.
   *
   * The caller persists the entry and then calls `commitSingleNode`, with no other core call in between. It
   * may discard the entry instead, but must stop the node if part of the entry may have reached the disk.
   */
  appendSingleNode(data: Uint8Array): Entry | undefined;
  /**
   * Commits the entry from `appendSingleNode` once it is durable. The caller must apply it, because it
   * appears in no `Ready`.
   */
  commitSingleNode(entry: Entry): void;
  /**
   * Requests a read index. The caller chooses `context`, which must be unique on this node. Returns false if
   * no leader is known.
   */
  readIndex(context: number): boolean;
  /**
   * Transfers leadership to a voter (thesis 3.10), aborting after an election timeout. Returns false if this
   * node is not the leader or `to` is not a voter.
   */
  transferLeadership(to: NodeId): boolean;
  /** Starts an election now (a single voter at start-up need not wait for the timeout). */
  campaign(): void;
  hasReady(): boolean;
  /** Returns and clears all pending work. The caller must carry it out (see `Ready`). */
  ready(): Ready;
  /**
   * Reports that a `Ready` and all earlier ones are durable. Pass its `appendTerm` and its last entry's
   * index. Call this in order for each `Ready` with entries, or once for the last of several. Entries
   * overwritten in the meantime are not marked durable.
   */
  appended(term: number, index: number): void;
  /**
   * Reports that the state machine has applied all entries up to `index`. This call is required:
   * `Ready.committed` stays empty while `maxUncommittedBytes` are delivered but unapplied.
   */
  applied(index: number): void;
  /**
   * Reports that an incoming chunk was stored. `nextOffset` is the next offset needed; 0 restarts the
   * transfer.
   */
  snapshotChunkStored(snapshotIndex: number, nextOffset?: number): void;
  /**
   * Reports that the incoming snapshot is installed: the state machine, configuration and log now continue
   * from it.
   */
  snapshotInstalled(snapshot: SnapshotMeta): void;
  /** Reports a lost connection to a peer. Flow control returns it to the probe state. */
  peerUnreachable(id: NodeId): void;
  /**
   * Reports a failed reconnect to a peer. If that peer is the leader and stays silent, an election starts
   * early.
   */
  reconnectFailed(id: NodeId): void;
  /**
   * Reports that part of a large message is arriving from a peer. This proves that the peer is alive while
   * its heartbeats or heartbeat responses are queued behind the message. Call it several times per election
   * timeout during the transfer.
   */
  receivingFrom(id: NodeId): void;
  status(): RaftStatus;
  readonly id: NodeId;
  readonly role: Role;
  readonly term: number;
  readonly leader: NodeId;
  readonly commitIndex: number;
  /** The highest committed index that no follower of this node still needs. */
  readonly replicatedIndex: number;
}
