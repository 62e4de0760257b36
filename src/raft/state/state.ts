/**
 * The mutable state of a Raft node, including its pending output for the ready loop. The step functions
 * (follower.ts, candidate.ts, leader.ts, election.ts, replication.ts, ...) operate on it; raft.ts is the
 * entry point.
 *
 * Invariants:
 * - The term never decreases.
 * - A vote, once cast, does not change within the term.
 * - Only a leader fills `progress`. It holds every other member, plus recently removed ones.
 */
import { decodeConfiguration } from '../configuration.ts';
import {
  type Configuration,
  ENTRY_CONFIGURATION,
  type HardState,
  type Message,
  type NodeId,
  type RaftCounts,
  type RaftOptions,
  type ReadState,
  type Role,
  type SnapshotChunk,
} from '../types.ts';
import { ConfigurationHistory } from './configuration_history.ts';
import type { Progress } from './progress.ts';
import { entryBytes, RaftLogView } from './raft_log_view.ts';
import { ForwardedReads, LeaderReads } from './read_index.ts';

/** The read size for the log scan at startup. */
const SCAN_BYTES = 1024 * 1024;

/** The incoming snapshot chunk that the ready loop is storing. There is at most one at a time. */
export interface IncomingChunk {
  readonly index: number;
  /** True for the final chunk, which triggers the install. The log must not change until that finishes. */
  readonly last: boolean;
}

export class RaftState {
  readonly id: NodeId;
  readonly options: RaftOptions;
  readonly view: RaftLogView;
  readonly history: ConfigurationHistory;

  term: number;
  vote: NodeId;
  role: Role = 'follower';
  leader: NodeId = 0;
  /** The last hard state returned in a `Ready` to be persisted. */
  submittedHardState: HardState;

  /**
   * Ticks since the last leader contact (follower), the start of the election (candidate), or the last quorum
   * check (leader).
   */
  electionElapsed = 0;
  heartbeatElapsed = 0;
  randomizedElectionTicks = 0;
  /**
   * Follower only: true if, since the last leader contact, the connection dropped and a reconnect was
   * refused.
   */
  leaderUnreachable = false;
  /**
   * The ticks left in fast-election mode, which follows a detected leader crash and lasts at most until a new
   * leader appears. In this mode the node retries rejected pre-votes quickly.
   */
  fastElectionTicks = 0;

  /** Candidate only: the vote responses received so far. */
  readonly votes = new Map<NodeId, boolean>();

  /**
   * Leader only: the replication progress of each peer. `followers` holds the same objects, for iteration.
   */
  readonly progress = new Map<NodeId, Progress>();
  followers: Progress[] = [];
  /**
   * Leader only: true once an entry of the current term is committed. Reads and membership changes require
   * this.
   */
  ownTermCommitted = false;
  /** Leader only: the index of the first entry of the current term. */
  termStartIndex = 0;
  /** Leader only: false while a self-elected sole voter has not yet synced its new term (see leader.ts). */
  termDurable = false;
  /** Leader only: true if there may be appends to send to followers. */
  replicationPending = false;
  /** Leader only: the target of the leadership transfer in progress, or 0. */
  transferee: NodeId = 0;
  transferElapsed = 0;

  readonly reads = new LeaderReads();
  readonly forwarded: ForwardedReads;
  incoming: IncomingChunk | undefined = undefined;

  messages: Message[] = [];
  messagesAfterAppend: Message[] = [];
  readStates: ReadState[] = [];
  snapshotChunks: SnapshotChunk[] = [];
  snapshotWanted = 0;

  readonly counts: RaftCounts = { elections: 0, readRounds: 0, snapshotsSent: 0 };

  /** Overwritten by quorum computations. */
  readonly scratch: number[] = [];
  /** Leader only: returns a member's match index. For the leader itself, this is its durable index. */
  readonly matchOf = (id: NodeId): number =>
    id === this.id ? this.view.durableIndex : (this.progress.get(id)?.match ?? 0);
  /** Leader only: returns the newest read round that a member has confirmed. */
  readonly confirmedRoundOf = (id: NodeId): number =>
    id === this.id ? this.reads.round : (this.progress.get(id)?.readRound ?? 0);

  constructor(options: RaftOptions) {
    const { hardState, log } = options;
    this.id = options.id;
    this.options = options;
    this.term = hardState.term;
    this.vote = hardState.vote;
    this.view = new RaftLogView(log, hardState.commit, options.applied, options.maxUncommittedBytes);
    this.submittedHardState = hardState;
    this.history = new ConfigurationHistory(log.firstIndex() - 1, options.configuration);
    this.forwarded = new ForwardedReads(options.random);
    this.#scanLog();
    this.resetElectionTimer();
  }

  get configuration(): Configuration {
    return this.history.current;
  }

  /** True during a snapshot install, when the node must not append, commit or campaign. */
  get installing(): boolean {
    return this.incoming?.last === true;
  }

  /** Scans the log at startup for configuration entries and the size of the uncommitted tail. */
  #scanLog(): void {
    const { log } = this.options;
    for (let index = log.firstIndex(); index <= this.view.lastIndex; ) {
      for (const entry of log.entries(index, this.view.lastIndex + 1, SCAN_BYTES)) {
        if (entry.kind === ENTRY_CONFIGURATION)
          this.history.push(entry.index, decodeConfiguration(entry.data));
        if (entry.index > this.view.commitIndex) this.view.uncommittedBytes += entryBytes(entry);
        index = entry.index + 1;
      }
    }
    this.history.commitTo(this.view.commitIndex);
  }

  /**
   * Restarts the election timer with a random timeout in [electionTicks, 2 * electionTicks) (Raft paper,
   * section 5.2). In fast-election mode the timeout is at most a quarter of `electionTicks`, but at least one
   * tick, so that other followers detect the crash too. Candidates always use the full timeout, because each
   * attempt consumes a term.
   */
  resetElectionTimer(): void {
    const { electionTicks, random } = this.options;
    this.electionElapsed = 0;
    const isFastElection = this.fastElectionTicks > 0 && this.role !== 'candidate';
    this.randomizedElectionTicks = isFastElection
      ? 1 + Math.floor((random() * electionTicks) / 4)
      : electionTicks + Math.floor(random() * electionTicks);
  }

  /** Queues a message that may be sent immediately. */
  send(message: Message): void {
    this.messages.push(message);
  }

  /** Queues a message that must wait until this node's entries and hard state are durable. */
  sendAfterAppend(message: Message): void {
    this.messagesAfterAppend.push(message);
  }

  /** Queues a leader's message. It waits for the disk only if the term is not yet durable (see leader.ts). */
  sendAsLeader(message: Message): void {
    if (this.termDurable) this.messages.push(message);
    else this.messagesAfterAppend.push(message);
  }

  /** Queues an append response. It waits for the disk, because it acknowledges entries or the term. */
  respondToAppend(to: NodeId, rejected: boolean, index: number, hintIndex: number, hintTerm: number): void {
    const { id: from, term } = this;
    this.sendAfterAppend({ type: 'appendResponse', from, to, term, rejected, index, hintIndex, hintTerm });
  }

  /** Advances the commit index, capped at the last log index. Returns true if it advanced. */
  commitTo(index: number): boolean {
    if (!this.view.commitTo(Math.min(index, this.view.lastIndex))) return false;
    this.history.commitTo(this.view.commitIndex);
    return true;
  }
}
