/**
 * The mutable state of a Raft node: its role, configurations, pending reads and output for the ready loop.
 * The step functions (follower.ts, leader.ts, election.ts, replication.ts, ...) operate on it; raft.ts is the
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
import type { Progress } from './progress.ts';
import { entryBytes, RaftLogView } from './raft_log_view.ts';

/** The read size for the log scan at startup. */
const SCAN_BYTES = 1024 * 1024;

/** The incoming snapshot chunk that the ready loop is storing. There is at most one at a time. */
interface IncomingChunk {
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

  /** True while this node must not campaign. It still votes and accepts entries. */
  standsAside = false;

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
    for (let index = log.firstIndex(); index <= this.view.lastIndex;) {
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

interface ConfigurationAt {
  readonly index: number;
  readonly configuration: Configuration;
}

/**
 * Tracks the latest committed configuration and any uncommitted ones after it, so that the log never has to
 * be searched again.
 *
 * Invariants:
 * - The list is never empty and is sorted by index.
 * - Only the first element may be at or below the commit index, so the list has one to three elements.
 * - The last element is active. A configuration takes effect once appended (Raft paper, section 6), and
 *   truncating its entry reverts to the previous one.
 */
export class ConfigurationHistory {
  /** The active configuration. */
  current: Configuration;
  /** The log index of the active configuration, or the log's base index if it predates the log. */
  currentIndex: number;
  readonly #list: ConfigurationAt[];

  constructor(index: number, configuration: Configuration) {
    this.#list = [{ index, configuration }];
    this.current = configuration;
    this.currentIndex = index;
  }

  /**
   * Records a configuration entry appended at `index`.
   * REQUIRES: `index` is above all recorded indexes.
   */
  push(index: number, configuration: Configuration): void {
    this.#list.push({ index, configuration });
    this.#refresh();
  }

  /**
   * Drops configurations above `lastIndex` after a log truncation. Returns true if the active one changed.
   */
  truncateAfter(lastIndex: number): boolean {
    if (this.currentIndex <= lastIndex) return false;
    while (this.#list.length > 1 && this.#list.at(-1)!.index > lastIndex) this.#list.pop();
    this.#refresh();
    return true;
  }

  /** Drops configurations that were superseded at or below `commitIndex`. */
  commitTo(commitIndex: number): void {
    while (this.#list.length > 1 && this.#list[1]!.index <= commitIndex) this.#list.shift();
  }

  /** Returns the previous configuration while the active one is uncommitted, otherwise undefined. */
  previous(): Configuration | undefined {
    return this.#list.at(-2)?.configuration;
  }

  /** Replaces the history with the configuration of an installed snapshot. */
  reset(index: number, configuration: Configuration): void {
    this.#list.length = 0;
    this.push(index, configuration);
  }

  #refresh(): void {
    const last = this.#list.at(-1)!;
    this.current = last.configuration;
    this.currentIndex = last.index;
  }
}

/** The maximum number of rounds in flight. Further reads share the next round. */
const MAX_ROUNDS = 4;
/** The maximum number of reads waiting at the leader. Further reads are rejected and must be retried. */
export const MAX_WAITING_READS = 65_536;

export interface WaitingRead {
  /** The requester: this node or a follower. */
  readonly from: NodeId;
  readonly context: number;
}
interface ReadRound {
  readonly round: number;
  readonly index: number;
  readonly reads: readonly WaitingRead[];
}

/**
 * ReadIndex (thesis 6.4): linearizable reads without a log entry.
 *
 * On the leader, a read waits for a heartbeat round that starts after the read arrives. A quorum of responses
 * proves that this node was still the leader, so the commit index at the round's start covers every write
 * acknowledged before the read. One round serves all waiting reads, and several rounds may be in flight. No
 * round starts before the leader has committed an entry of its own term.
 *
 * A follower forwards the request to the leader. Its wire contexts start at a random number, so that a
 * response from before a restart cannot match a newer read. Unanswered requests fail after one to two
 * election timeouts.
 */
export class LeaderReads {
  /** The number of the latest round, or 0 before the first. */
  round = 0;
  #confirmed = 0;
  #size = 0;
  #waiting: WaitingRead[] = [];
  #rounds: ReadRound[] = [];

  /** Queues a read. Returns false if the queue is full. */
  add(from: NodeId, context: number): boolean {
    if (this.#size >= MAX_WAITING_READS) return false;
    this.#size++;
    this.#waiting.push({ from, context });
    return true;
  }

  get canStartRound(): boolean {
    return this.#waiting.length > 0 && this.#rounds.length < MAX_ROUNDS;
  }

  /** The round that heartbeats carry: 0 when no read waits for one. */
  get pendingRound(): number {
    return this.#rounds.length > 0 ? this.round : 0;
  }

  /**
   * Starts one round for all waiting reads.
   * REQUIRES: `index` is the commit index, and its entry is of the leader's own term.
   */
  startRound(index: number): number {
    this.round++;
    this.#rounds.push({ round: this.round, index, reads: this.#waiting });
    this.#waiting = [];
    return this.round;
  }

  /**
   * Called when a quorum has acknowledged `round`. Passes each confirmed read and its read index to `serve`.
   */
  confirm(round: number, serve: (read: WaitingRead, index: number) => void): void {
    if (round <= this.#confirmed) return;
    this.#confirmed = round;
    while (this.#rounds.length > 0 && this.#rounds[0]!.round <= round) {
      const done = this.#rounds.shift()!;
      this.#size -= done.reads.length;
      for (const read of done.reads) serve(read, done.index);
    }
  }

  /** Fails every pending read with index 0 when the leader steps down. */
  clear(serve: (read: WaitingRead, index: number) => void): void {
    const rounds = this.#rounds;
    const waiting = this.#waiting;
    this.#rounds = [];
    this.#waiting = [];
    this.#size = 0;
    this.#confirmed = 0;
    this.round = 0;
    for (const round of rounds) for (const read of round.reads) serve(read, 0);
    for (const read of waiting) serve(read, 0);
  }
}

class ForwardedReads {
  #nextWireContext: number;
  /** Map wire contexts to caller contexts, for the current and the previous generation of requests. */
  #current = new Map<number, number>();
  #previous = new Map<number, number>();
  #generationTicks = 0;

  constructor(random: () => number) {
    this.#nextWireContext = 1 + Math.floor(random() * 2 ** 51);
  }

  /** Returns the context to send. */
  add(context: number): number {
    const wireContext = this.#nextWireContext++;
    this.#current.set(wireContext, context);
    return wireContext;
  }

  /**
   * Removes and returns the caller's context for a response, or returns undefined if no such request is
   * pending.
   */
  take(wireContext: number): number | undefined {
    const generation = this.#current.has(wireContext) ? this.#current : this.#previous;
    const context = generation.get(wireContext);
    generation.delete(wireContext);
    return context;
  }

  /** Rotates the generations every `ticksPerGeneration` ticks and fails the requests of the older one. */
  tick(ticksPerGeneration: number, fail: (context: number) => void): void {
    if (++this.#generationTicks < ticksPerGeneration) return;
    this.#generationTicks = 0;
    const expired = this.#previous;
    this.#previous = this.#current;
    this.#current = new Map();
    for (const context of expired.values()) fail(context);
  }

  clear(fail: (context: number) => void): void {
    if (this.#current.size + this.#previous.size === 0) return;
    const pending = [...this.#previous.values(), ...this.#current.values()];
    this.#previous.clear();
    this.#current.clear();
    for (const context of pending) fail(context);
  }
}
