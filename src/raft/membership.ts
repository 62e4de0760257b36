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
import { configurationProblem, encodeConfiguration, isJoint } from './configuration.ts';
import { appendAsLeader, replicate } from './replication.ts';
import { becomeFollower, sendTimeoutNow } from './roles.ts';
import { Progress, REPLICATE } from './state/progress.ts';
import type { RaftState } from './state/state.ts';
import {
  type Configuration,
  type ConfigurationChange,
  ENTRY_CONFIGURATION,
  type Member,
  type NodeId,
  type ProposeResult,
} from './types.ts';

/** A learner within this many entries of the leader's last index counts as caught up. */
const READY_WITHIN_ENTRIES = 1024;

type Rejection = ProposeResult & { readonly ok: false };

export function proposeConfiguration(state: RaftState, change: ConfigurationChange): ProposeResult {
  if (state.role !== 'leader') return { ok: false, reason: 'notLeader' };
  if (state.transferee !== 0) return { ok: false, reason: 'transferring' };
  if (!state.ownTermCommitted) {
    return { ok: false, reason: 'changeInProgress', message: 'the leader has not committed in its term yet' };
  }
  if (isJoint(state.configuration) || state.history.currentIndex > state.view.commitIndex) {
    return { ok: false, reason: 'changeInProgress', message: 'the last change is not finished yet' };
  }
  const next = nextConfiguration(state, change);
  if ('ok' in next) return next;
  const problem = configurationProblem(next);
  if (problem !== undefined) return invalidChange(problem);
  const index = appendConfiguration(state, next);
  return { ok: true, term: state.term, index };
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
  if (duplicate !== undefined)
    return invalidChange(`exists: ${peerAddress} is the address of member ${duplicate.id}`);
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
  if (!old.learners.includes(id)) return invalidChange(`${id} is not a learner`);
  const progress = state.progress.get(id);
  if (progress === undefined || !isCaughtUp(state, progress)) return { ok: false, reason: 'learnerNotReady' };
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
  if (!state.configuration.voters.includes(id)) return invalidChange(`${id} is not a voter`);
  const next = withPromotedLearner(state, by);
  return 'ok' in next ? next : { ...next, voters: next.voters.filter((voter) => voter !== id) };
}

/**
 * A learner is caught up if all entries have been sent to it, or it has acknowledged nearly all. A lagging
 * new voter would stall commits (thesis 4.2.1).
 */
function isCaughtUp(state: RaftState, progress: Progress): boolean {
  if (progress.state !== REPLICATE || !progress.recentlyActive) return false;
  return (
    progress.next > state.view.lastIndex || state.view.lastIndex - progress.match <= READY_WITHIN_ENTRIES
  );
}

function withoutMember(old: Configuration, id: NodeId): Configuration | Rejection {
  if (old.learners.includes(id)) {
    return pruneMembers({ ...old, learners: old.learners.filter((learner) => learner !== id) });
  }
  if (!old.voters.includes(id)) return invalidChange(`${id} is not a member`);
  if (old.voters.length === 1) return invalidChange('the last voter cannot be removed');
  return { ...old, voters: old.voters.filter((voter) => voter !== id), votersOutgoing: old.voters };
}

function withAddresses(old: Configuration, changed: Member): Configuration | Rejection {
  if (!old.members.some((member) => member.id === changed.id))
    return invalidChange(`${changed.id} is not a member`);
  const duplicate = old.members.find(
    (member) => member.id !== changed.id && member.peerAddress === changed.peerAddress,
  );
  if (duplicate !== undefined)
    return invalidChange(`exists: ${changed.peerAddress} is the address of member ${duplicate.id}`);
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
export function syncProgress(state: RaftState): void {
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
export function tickDeparting(state: RaftState): void {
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
export function afterCommit(state: RaftState): void {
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
