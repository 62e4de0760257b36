/**
 * The entry point of the Raft core: dispatches messages and ticks to the step functions, and collects the
 * resulting work into `Ready` batches.
 *
 * Invariants:
 * - All methods are synchronous.
 * - The core sends and writes only through `ready()`. types.ts documents the contract of `Ready`.
 */
import { brokenInvariant } from '../foundation/errors.ts';
import {
  campaign,
  countVote,
  leaderIsAlive,
  onPreVoteRequest,
  onVoteRequest,
  respondToVote,
} from './election.ts';
import {
  isLeaderMessage,
  onChunkStored,
  onPartialMessage,
  onSnapshotInstalled,
  stepFollower,
  tickFollower,
} from './follower.ts';
import {
  addRead,
  appendSingleNode,
  canStartReadRound,
  onOwnAppendDurable,
  propose,
  proposeConfiguration,
  startReadRound,
  stepLeader,
  tickLeader,
} from './leader.ts';
import { onUnreachable, replicate, sendHeartbeats } from './replication.ts';
import { becomeFollower, readIndexResponse, standAside, transferLeadership } from './roles.ts';
import { PROGRESS_STATE_NAMES } from './state/progress.ts';
import { RaftState } from './state/state.ts';
import type {
  ConfigurationChange,
  Entry,
  HardState,
  Message,
  NodeId,
  ProposeResult,
  RaftCore,
  RaftCounts,
  RaftOptions,
  RaftStatus,
  Ready,
  Role,
  SnapshotMeta,
} from './types.ts';

/** The maximum size of the committed entries in one `Ready`. */
const MAX_COMMITTED_BYTES = 4 * 1024 * 1024;

export class Raft implements RaftCore {
  readonly #state: RaftState;

  /**
   * Starts as a follower in the persisted term. Scans the log once to find configurations and the size of the
   * uncommitted tail.
   * @throws KvError CORRUPT if a configuration in the log cannot be decoded
   */
  constructor(options: RaftOptions) {
    this.#state = new RaftState(options);
  }

  get id(): NodeId {
    return this.#state.id;
  }
  get role(): Role {
    return this.#state.role;
  }
  get term(): number {
    return this.#state.term;
  }
  get leader(): NodeId {
    return this.#state.leader;
  }
  get replicatedIndex(): number {
    let index = this.commitIndex;
    if (this.role === 'leader') for (const { match } of this.#state.followers) index = Math.min(index, match);
    return index;
  }
  get commitIndex(): number {
    return this.#state.view.commitIndex;
  }
  get lastIndex(): number {
    return this.#state.view.lastIndex;
  }
  get counts(): Readonly<RaftCounts> {
    return this.#state.counts;
  }

  tick(missedTicks = 0): void {
    const state = this.#state;
    state.forwarded.tick(state.options.electionTicks, (context) =>
      state.readStates.push({ context, index: 0 }),
    );
    if (state.role === 'leader') tickLeader(state, missedTicks);
    else tickFollower(state);
  }

  /**
   * Handles a message from a peer.
   * @throws KvError PROTOCOL or CORRUPT if an append's entries are out of order or undecodable; only the term
   * may have changed
   */
  step(message: Message): void {
    const state = this.#state;
    if (message.to !== state.id || message.from === state.id) return;
    if (message.type === 'preVoteRequest') {
      onPreVoteRequest(state, message);
      return;
    }
    if (message.term < state.term) stepOlderTerm(state, message);
    else if (message.term === state.term || stepNewerTerm(state, message)) stepCurrentTerm(state, message);
  }

  propose(data: readonly Uint8Array[]): ProposeResult {
    return propose(this.#state, data);
  }

  proposeConfiguration(change: ConfigurationChange): ProposeResult {
    return proposeConfiguration(this.#state, change);
  }

  appendSingleNode(data: Uint8Array): Entry | undefined {
    return appendSingleNode(this.#state, data);
  }

  commitSingleNode(entry: Entry): void {
    const state = this.#state;
    if (state.role !== 'leader' || entry.term !== state.term)
      throw brokenInvariant("single-node commit on a node that is not the leader of the entry's term");
    state.view.commitSingleNode(entry);
  }

  readIndex(context: number): boolean {
    const state = this.#state;
    if (state.leader === 0) return false;
    if (state.role === 'leader') {
      addRead(state, state.id, context);
      return true;
    }
    const { id: from, leader: to, term } = state;
    state.send({ type: 'readIndexRequest', from, to, term, context: state.forwarded.add(context) });
    return true;
  }

  transferLeadership(to: NodeId): boolean {
    return transferLeadership(this.#state, to);
  }

  campaign(): void {
    campaign(this.#state, false);
  }

  get standsAside(): boolean {
    return this.#state.standsAside;
  }

  /** Steps down, preferably for one of `successors`, and starts no election until `standAgain`. */
  standAside(successors: readonly NodeId[]): void {
    standAside(this.#state, successors);
  }

  standAgain(): void {
    this.#state.standsAside = false;
  }

  hasReady(): boolean {
    const state = this.#state;
    const { view, submittedHardState } = state;
    return (
      state.messages.length > 0 ||
      state.messagesAfterAppend.length > 0 ||
      view.hasEntriesToPersist() ||
      view.hasCommittedToDeliver() ||
      state.replicationPending ||
      state.term !== submittedHardState.term ||
      state.vote !== submittedHardState.vote ||
      durableCommit(state) > submittedHardState.commit ||
      state.readStates.length > 0 ||
      state.snapshotChunks.length > 0 ||
      state.snapshotWanted > 0 ||
      canStartReadRound(state)
    );
  }

  ready(): Ready {
    const state = this.#state;
    if (canStartReadRound(state)) startReadRound(state);
    if (state.replicationPending) replicate(state);
    const { term, view, messages, messagesAfterAppend, readStates, snapshotChunks, snapshotWanted } = state;
    const old = state.submittedHardState;
    const hardState = takeHardState(state);
    const entries = view.takeEntries(term);
    const mustSync =
      entries.length > 0 ||
      (hardState !== undefined && (hardState.term !== old.term || hardState.vote !== old.vote));
    const committed = view.takeCommitted(MAX_COMMITTED_BYTES);
    if (messages.length > 0) state.messages = [];
    if (messagesAfterAppend.length > 0) state.messagesAfterAppend = [];
    if (readStates.length > 0) state.readStates = [];
    if (snapshotChunks.length > 0) state.snapshotChunks = [];
    state.snapshotWanted = 0;
    return {
      mustSync,
      hardState,
      entries,
      appendTerm: term,
      messages: messages.length > 0 ? messages : EMPTY_LIST,
      messagesAfterAppend: messagesAfterAppend.length > 0 ? messagesAfterAppend : EMPTY_LIST,
      committed,
      readStates: readStates.length > 0 ? readStates : EMPTY_LIST,
      snapshotChunks: snapshotChunks.length > 0 ? snapshotChunks : EMPTY_LIST,
      snapshotWanted,
    };
  }

  appended(term: number, index: number): void {
    const state = this.#state;
    if (state.view.appended(term, index) && state.role === 'leader') onOwnAppendDurable(state);
  }

  applied(index: number): void {
    this.#state.view.applied(index);
  }

  snapshotChunkStored(snapshotIndex: number, nextOffset?: number): void {
    onChunkStored(this.#state, snapshotIndex, nextOffset);
  }

  snapshotInstalled(snapshot: SnapshotMeta): void {
    onSnapshotInstalled(this.#state, snapshot);
  }

  reconnectFailed(id: NodeId): void {
    const state = this.#state;
    if (state.role === 'follower' && state.leader === id) state.leaderUnreachable = true;
  }

  receivingFrom(id: NodeId): void {
    const state = this.#state;
    const progress = state.progress.get(id);
    if (progress !== undefined) progress.recentlyActive = true;
    else onPartialMessage(state, id);
  }

  /**
   * Restarts replication after `lastIndex` for a follower that lost acknowledged entries, which its
   * durability mode may allow.
   */
  followerLostEntries(id: NodeId, lastIndex: number): void {
    const progress = this.#state.progress.get(id);
    if (progress === undefined || progress.match <= lastIndex) return;
    progress.match = 0;
    progress.becomeProbe(lastIndex + 1);
    this.#state.replicationPending = true;
  }

  /** Sends heartbeats if this node leads. The result tells whether a follower has answered one since. */
  pollFollowers(): (id: NodeId) => boolean {
    const state = this.#state;
    const before = new Map(state.followers.map((one) => [one.id, one.heartbeatResponses]));
    if (state.role === 'leader') sendHeartbeats(state);
    return (id) => (state.progress.get(id)?.heartbeatResponses ?? 0) > (before.get(id) ?? 0);
  }

  peerUnreachable(id: NodeId): void {
    const progress = this.#state.progress.get(id);
    if (progress === undefined) return;
    onUnreachable(progress);
  }

  status(): RaftStatus {
    const { id, role, term, leader, view, configuration, followers } = this.#state;
    return {
      id,
      role,
      term,
      leader,
      commit: view.commitIndex,
      lastIndex: view.lastIndex,
      uncommittedBytes: view.uncommittedBytes,
      configuration,
      progress: followers.map((progress) => ({
        id: progress.id,
        match: progress.match,
        next: progress.next,
        state: PROGRESS_STATE_NAMES[progress.state],
        recentlyActive: progress.recentlyActive,
      })),
    };
  }
}

/** Shared by all empty lists in a `Ready`. Frozen, so that sharing is safe. */
const EMPTY_LIST: readonly never[] = Object.freeze([]);

/** Returns the commit index to persist, capped at the last durable log index. */
function durableCommit(state: RaftState): number {
  return Math.min(state.view.commitIndex, state.view.durableIndex);
}

function takeHardState(state: RaftState): HardState | undefined {
  const { term, vote, submittedHardState } = state;
  const commit = Math.max(durableCommit(state), submittedHardState.commit);
  if (
    term === submittedHardState.term &&
    vote === submittedHardState.vote &&
    commit === submittedHardState.commit
  ) {
    return undefined;
  }
  const old = submittedHardState;
  if (term < old.term || (term === old.term && old.vote !== 0 && vote !== old.vote))
    throw brokenInvariant(`term ${term} with vote ${vote} follows term ${old.term} with vote ${old.vote}`);
  state.submittedHardState = { term, vote, commit };
  return state.submittedHardState;
}

/**
 * Handles a message from an older term. Sends a rejection where that helps the sender learn the current term.
 */
function stepOlderTerm(state: RaftState, message: Message): void {
  if (isLeaderMessage(message)) state.respondToAppend(message.from, true, 0, 0, 0);
  else if (message.type === 'voteRequest') respondToVote(state, message.from, false);
  else if (message.type === 'readIndexRequest') rejectRead(state, message.from, message.context);
}

/**
 * Handles a message from a newer term by becoming a follower in that term, with the exceptions below. Returns
 * true if the message should be processed further.
 */
function stepNewerTerm(state: RaftState, message: Message): boolean {
  switch (message.type) {
    case 'voteRequest':
      // A possibly partitioned candidate must not depose a healthy leader (thesis 4.2.3).
      if (!message.transfer && leaderIsAlive(state)) return false;
      break;
    case 'preVoteResponse':
      // A pre-vote grant carries a future term, so do not adopt it.
      if (message.granted) return true;
      break;
    case 'timeoutNowRequest':
      return false;
    default:
      break;
  }
  const isResponse = message.type.endsWith('Response');
  if (isResponse && state.role === 'leader' && !state.progress.has(message.from)) return false;
  becomeFollower(state, message.term, isLeaderMessage(message) ? message.from : 0);
  return true;
}

function stepCurrentTerm(state: RaftState, message: Message): void {
  if (message.type === 'voteRequest') onVoteRequest(state, message);
  else if (state.role === 'leader') stepLeader(state, message);
  else if (message.type === 'readIndexRequest') rejectRead(state, message.from, message.context);
  else if (state.role === 'follower') stepFollower(state, message);
  else stepCandidate(state, message);
}

/** Rejects a ReadIndex request, so that the sender retries with the current leader. */
function rejectRead(state: RaftState, from: NodeId, context: number): void {
  state.send(readIndexResponse(state, from, context, 0));
}

/**
 * The candidate and pre-candidate roles (Raft paper, section 5.2). Both count votes until they win, lose, or
 * discover a leader.
 *
 * Handles a message of the current term. A pre-candidate also receives grants for the next term.
 */
function stepCandidate(state: RaftState, message: Message): void {
  if (isLeaderMessage(message)) {
    becomeFollower(state, state.term, message.from);
    stepFollower(state, message);
  } else if (message.type === 'voteResponse') {
    if (state.role === 'candidate') countVote(state, message);
  } else if (message.type === 'preVoteResponse' && state.role === 'preCandidate') {
    const current = message.term === (message.granted ? state.term + 1 : state.term);
    if (current) countVote(state, message);
  }
}
