/**
 * The leader role (Raft paper, sections 5.3 and 5.4.2; thesis 6.2 for check-quorum), and the membership
 * changes that it drives.
 *
 * Invariants:
 * - Only entries of the leader's own term are committed by counting replicas.
 * - The leader counts itself only up to its durable index.
 * - A leader that has not heard from a quorum for an election timeout steps down.
 *
 * A leader normally sends without waiting for its own disk, because its term was durable before it requested
 * votes. A sole voter elects itself without that step. Its messages therefore wait until the first entry of
 * its term is durable, so that a crash cannot produce two different logs for one term.
 */

import { brokenInvariant } from '../foundation/errors.ts';
import {
  configurationProblem,
  encodeConfiguration,
  isJoint,
  isSoleVoter,
  quorumValue,
} from './configuration.ts';
import {
  appendAsLeader,
  onAppendResponse,
  onSnapshotChunkResponse,
  recoverLostAppends,
  replicate,
  sendHeartbeats,
  tickSnapshot,
} from './replication.ts';
import {
  becomeFollower,
  enterRole,
  respondToRead,
  sendTimeoutNow,
  sendTimeoutNowIfReady,
  tickTransfer,
} from './roles.ts';
import { isCaughtUp, Progress, REPLICATE } from './state/progress.ts';
import type { RaftState } from './state/state.ts';
import {
  type Configuration,
  type ConfigurationChange,
  ENTRY_COMMAND,
  ENTRY_CONFIGURATION,
  ENTRY_NOOP,
  type Entry,
  type Member,
  type Message,
  type NodeId,
  type ProposeResult,
} from './types.ts';

const NO_DATA = new Uint8Array(0);

/**
 * Makes this node the leader and appends a no-op entry. A leader learns the commit index only by committing
 * an entry of its own term (section 8).
 */
export function becomeLeader(state: RaftState): void {
  if (state.role !== 'candidate' || state.vote !== state.id)
    throw brokenInvariant(`a ${state.role} with vote ${state.vote} becomes the leader of term ${state.term}`);
  let otherVotes = false;
  for (const [id, granted] of state.votes) if (granted && id !== state.id) otherVotes = true;
  enterRole(state, 'leader', state.id);
  state.termDurable = otherVotes;
  state.fastElectionTicks = 0;
  syncProgress(state);
  state.termStartIndex = appendAsLeader(state, ENTRY_NOOP, state.options.termMark?.() ?? NO_DATA);
}

/**
 * Appends commands to the log. Rejects them if the uncommitted entries of all terms would exceed
 * `maxUncommittedBytes`. A batch is always accepted if nothing is uncommitted.
 */
export function propose(state: RaftState, data: readonly Uint8Array[]): ProposeResult {
  if (state.role !== 'leader') return { ok: false, reason: 'notLeader' };
  if (state.transferee !== 0) return { ok: false, reason: 'transferring' };
  const { uncommittedBytes } = state.view;
  if (uncommittedBytes > 0) {
    let sizeBytes = uncommittedBytes;
    for (const command of data) sizeBytes += command.length;
    if (sizeBytes > state.options.maxUncommittedBytes) return { ok: false, reason: 'overloaded' };
  }
  const index = state.view.lastIndex + 1;
  for (const command of data) appendAsLeader(state, ENTRY_COMMAND, command);
  return { ok: true, term: state.term, index };
}

/**
 * Builds the next entry for the single-node fast path, or returns undefined if that path does not apply. This
 * node must be the only member, with no learners, and all earlier entries must be durable, committed and
 * delivered. It must also have committed in its term (section 5.4.2). The entry then commits as soon as it is
 * durable.
 */
export function appendSingleNode(state: RaftState, data: Uint8Array): Entry | undefined {
  const { view, configuration } = state;
  if (state.role !== 'leader' || !state.ownTermCommitted || state.transferee !== 0) return undefined;
  if (configuration.members.length !== 1 || state.followers.length > 0) return undefined;
  if (!isSoleVoter(configuration, state.id) || !view.isQuiescent) return undefined;
  return { index: view.lastIndex + 1, term: state.term, kind: ENTRY_COMMAND, data };
}

/** Handles a message of the current term. */
export function stepLeader(state: RaftState, message: Message): void {
  if (message.type === 'readIndexRequest') {
    addRead(state, message.from, message.context);
    return;
  }
  const progress = state.progress.get(message.from);
  if (progress === undefined) return;
  switch (message.type) {
    case 'appendResponse':
      progress.recentlyActive = true;
      progress.respondedSinceHeartbeat = true;
      if (onAppendResponse(state, progress, message)) onMatchAdvanced(state, progress);
      break;
    case 'heartbeatResponse':
      progress.recentlyActive = true;
      progress.respondedSinceHeartbeat = true;
      progress.heartbeatResponses++;
      if (message.readRound > progress.readRound) {
        progress.readRound = message.readRound;
        confirmReads(state);
      }
      break;
    case 'snapshotChunkResponse':
      progress.recentlyActive = true;
      onSnapshotChunkResponse(state, progress, message);
      break;
    default: // Ignore late responses from the election.
      break;
  }
}

function onMatchAdvanced(state: RaftState, progress: Progress): void {
  maybeCommit(state);
  if (state.role !== 'leader') return;
  sendTimeoutNowIfReady(state, progress.id);
}

/** Called when the leader's own durable index advances. */
export function onOwnAppendDurable(state: RaftState): void {
  if (state.view.durableIndex >= state.termStartIndex) state.termDurable = true;
  maybeCommit(state);
}

/**
 * Advances the commit index to the last entry that a quorum has on disk, if that entry is of the current term
 * (section 5.4.2). Earlier entries commit with it.
 */
function maybeCommit(state: RaftState): void {
  const index = quorumValue(state.configuration, state.matchOf, state.scratch);
  if (index <= state.view.commitIndex || index < state.termStartIndex) return;
  state.commitTo(index);
  state.ownTermCommitted = true;
  state.replicationPending = true;
  afterCommit(state);
}

/** Queues a ReadIndex request from this node or a follower. */
export function addRead(state: RaftState, from: NodeId, context: number): void {
  if (!state.reads.add(from, context)) respondToRead(state, { from, context }, 0);
}

/** Returns true if reads are waiting and `startReadRound` may be called. */
export function canStartReadRound(state: RaftState): boolean {
  return state.ownTermCommitted && state.reads.canStartRound;
}

/**
 * Confirms leadership for all waiting reads with one round of heartbeats. A sole voter needs no heartbeats.
 */
export function startReadRound(state: RaftState): void {
  state.reads.startRound(state.view.commitIndex);
  state.counts.readRounds++;
  if (!isSoleVoter(state.configuration, state.id)) sendHeartbeats(state);
  confirmReads(state);
}

function confirmReads(state: RaftState): void {
  const round = quorumValue(state.configuration, state.confirmedRoundOf, state.scratch);
  state.reads.confirm(round, (read, index) => respondToRead(state, read, index));
}

export function tickLeader(state: RaftState, missedTicks: number): void {
  tickTransfer(state);
  tickDeparting(state);
  if (++state.electionElapsed >= state.options.electionTicks) {
    state.electionElapsed = 0;
    if (!hasActiveQuorum(state)) {
      becomeFollower(state, state.term, 0);
      return;
    }
  }
  for (const progress of state.followers) tickSnapshot(state, progress);
  state.heartbeatElapsed += 1 + missedTicks;
  if (state.heartbeatElapsed >= state.options.heartbeatTicks) {
    state.heartbeatElapsed = 0;
    recoverLostAppends(state);
    sendHeartbeats(state);
  }
}

/** Check-quorum (thesis 6.2): returns whether a quorum has responded since the last check. */
function hasActiveQuorum(state: RaftState): boolean {
  const active = quorumValue(
    state.configuration,
    (id) => (id === state.id || state.progress.get(id)?.recentlyActive ? 1 : 0),
    state.scratch,
  );
  for (const progress of state.followers) progress.recentlyActive = false;
  return active === 1;
}

type Rejection = ProposeResult & { readonly ok: false };

/**
 * Membership changes by joint consensus (Raft paper, section 6; thesis 4.3).
 *
 * Changes to the voter set (promote, remove, replace) go through C_old,new. Once that commits, the leader
 * appends C_new automatically. Adding or removing a learner, or changing an address, takes a single entry. A
 * configuration takes effect as soon as it is appended.
 *
 * Invariant: at most one change is in progress, and none starts before the leader has committed an entry of
 * its own term. Otherwise two configurations with disjoint quorums could both be active (the single-server
 * change bug of 2015).
 */
export function proposeConfiguration(state: RaftState, change: ConfigurationChange): ProposeResult {
  if (state.role !== 'leader') return { ok: false, reason: 'notLeader' };
  if (state.transferee !== 0) return { ok: false, reason: 'transferring' };
  if (!state.ownTermCommitted) {
    return {
      ok: false,
      reason: 'changeInProgress',
      message: 'the leader has not committed an entry in its term yet; try again',
    };
  }
  if (isJoint(state.configuration) || state.history.currentIndex > state.view.commitIndex) {
    return {
      ok: false,
      reason: 'changeInProgress',
      message: 'the previous membership change is still in progress; try again',
    };
  }
  const next = nextConfiguration(state, change);
  if ('ok' in next) return next;
  const problem = configurationProblem(next);
  if (problem !== undefined) return invalidChange(problem);
  const index = appendConfiguration(state, next);
  return { ok: true, term: state.term, index };
}

function addressInUse(address: string, id: NodeId): Rejection {
  return { ok: false, reason: 'addressInUse', message: `${address} is already the address of member ${id}` };
}

function invalidChange(message: string): Rejection {
  return { ok: false, reason: 'invalidChange', message };
}

/** Returns the configuration to append for a change. For a voter change, this is the joint configuration. */
function nextConfiguration(state: RaftState, change: ConfigurationChange): Configuration | Rejection {
  switch (change.type) {
    case 'addLearner':
      return withLearner(state.configuration, change.member);
    case 'promote':
      return withPromotedLearner(state, change.id);
    case 'remove':
      return withoutMember(state.configuration, change.id);
    case 'replace':
      return withReplacedVoter(state, change);
    case 'updateAddresses':
      return withAddresses(state.configuration, change.member);
  }
}

function withLearner(
  old: Configuration,
  { peerAddress, clientAddress }: Omit<Member, 'id'>,
): Configuration | Rejection {
  const duplicate = old.members.find((member) => member.peerAddress === peerAddress);
  if (duplicate !== undefined) return addressInUse(peerAddress, duplicate.id);
  const id = old.lastId + 1;
  return {
    ...old,
    learners: [...old.learners, id],
    members: [...old.members, { id, peerAddress, clientAddress }],
    lastId: id,
  };
}

function withPromotedLearner(state: RaftState, id: NodeId): Configuration | Rejection {
  const old = state.configuration;
  if (!old.learners.includes(id)) return invalidChange(`node ${id} is not a learner`);
  const progress = state.progress.get(id);
  if (progress === undefined || !mayBePromoted(state, progress))
    return { ok: false, reason: 'learnerNotReady' };
  return {
    ...old,
    voters: [...old.voters, id].sort((a, b) => a - b),
    votersOutgoing: old.voters,
    learners: old.learners.filter((learner) => learner !== id),
  };
}

/** Replaces a voter with a learner in one joint change, so that the number of voters stays constant. */
function withReplacedVoter(
  state: RaftState,
  { id, by }: { id: NodeId; by: NodeId },
): Configuration | Rejection {
  if (!state.configuration.voters.includes(id)) return invalidChange(`node ${id} is not a voter`);
  const next = withPromotedLearner(state, by);
  return 'ok' in next ? next : { ...next, voters: next.voters.filter((voter) => voter !== id) };
}

/**
 * A learner may vote if all entries have been sent to it, or it has caught up. A lagging new voter would
 * hold up commits (thesis 4.2.1).
 */
function mayBePromoted(state: RaftState, progress: Progress): boolean {
  if (progress.state !== REPLICATE || !progress.recentlyActive) return false;
  return progress.next > state.view.lastIndex || isCaughtUp(progress.match, state.view.lastIndex);
}

function withoutMember(old: Configuration, id: NodeId): Configuration | Rejection {
  if (old.learners.includes(id)) {
    return pruneMembers({ ...old, learners: old.learners.filter((learner) => learner !== id) });
  }
  if (!old.voters.includes(id)) return invalidChange(`node ${id} is not a member of the cluster`);
  if (old.voters.length === 1) return invalidChange('the last voter cannot be removed');
  return { ...old, voters: old.voters.filter((voter) => voter !== id), votersOutgoing: old.voters };
}

function withAddresses(old: Configuration, changed: Member): Configuration | Rejection {
  if (!old.members.some((member) => member.id === changed.id))
    return invalidChange(`node ${changed.id} is not a member of the cluster`);
  const duplicate = old.members.find(
    (member) => member.id !== changed.id && member.peerAddress === changed.peerAddress,
  );
  if (duplicate !== undefined) return addressInUse(changed.peerAddress, duplicate.id);
  return { ...old, members: old.members.map((member) => (member.id === changed.id ? changed : member)) };
}

/** Drops the `members` that are neither voters nor learners. */
function pruneMembers(configuration: Configuration): Configuration {
  const { voters, votersOutgoing, learners } = configuration;
  const listedIds = new Set([...voters, ...votersOutgoing, ...learners]);
  return { ...configuration, members: configuration.members.filter((member) => listedIds.has(member.id)) };
}

function appendConfiguration(state: RaftState, configuration: Configuration): number {
  const index = appendAsLeader(state, ENTRY_CONFIGURATION, encodeConfiguration(configuration));
  state.history.push(index, configuration);
  syncProgress(state);
  return index;
}

/**
 * Ensures that the leader has a `Progress` for every other member. A removed member is kept for two election
 * timeouts, so that it can learn of its removal.
 */
function syncProgress(state: RaftState): void {
  const members = state.configuration.members;
  for (const { id } of members) {
    if (id !== state.id && !state.progress.has(id)) {
      state.progress.set(id, new Progress(id, state.view.lastIndex + 1));
    }
  }
  for (const progress of state.progress.values()) {
    if (members.some((member) => member.id === progress.id)) progress.departingTicks = 0;
    else if (progress.departingTicks === 0) progress.departingTicks = 2 * state.options.electionTicks;
  }
  state.followers = [...state.progress.values()];
  state.replicationPending = true;
}

/** Runs on each leader tick. Drops the `Progress` of removed members whose grace period has ended. */
function tickDeparting(state: RaftState): void {
  let anyDropped = false;
  for (const progress of state.followers) {
    if (progress.departingTicks > 0 && --progress.departingTicks === 0) {
      state.progress.delete(progress.id);
      anyDropped = true;
    }
  }
  if (anyDropped) state.followers = [...state.progress.values()];
}

/**
 * Continues a membership change after the leader's commit index advances. Once C_old,new commits, appends
 * C_new. Once C_new commits, a leader that it excludes transfers leadership and steps down (thesis 4.2.2).
 */
function afterCommit(state: RaftState): void {
  if (state.history.currentIndex > state.view.commitIndex) return;
  const { configuration } = state;
  if (isJoint(configuration)) {
    appendConfiguration(state, pruneMembers({ ...configuration, votersOutgoing: [] }));
  } else if (!configuration.voters.includes(state.id)) {
    replicate(state);
    const transferee = bestTransferee(state);
    if (transferee !== 0) sendTimeoutNow(state, transferee);
    becomeFollower(state, state.term, 0);
  }
}

/**
 * Returns the recently active voter with the highest match index, or 0 if there is none. If any active voter
 * has all committed entries, this one does.
 */
function bestTransferee(state: RaftState): NodeId {
  let transferee = 0;
  for (const id of state.configuration.voters) {
    const progress = state.progress.get(id);
    if (progress?.recentlyActive && (transferee === 0 || progress.match > state.matchOf(transferee)))
      transferee = id;
  }
  return transferee;
}
