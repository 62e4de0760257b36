/**
 * Elections (Raft paper, sections 5.2 and 5.4.1) with pre-vote (thesis 9.6) and leader stickiness (thesis
 * 4.2.3).
 *
 * Invariants:
 * - A node votes once per term, and only for a candidate whose log is at least as up to date as its own.
 * - Term and vote are durable before a vote request or response is sent.
 * - A node that heard from a leader within the election timeout denies votes without updating its term,
 *   except during a leadership transfer.
 */
import { electionResult, isVoter } from './configuration.ts';
import { becomeLeader } from './leader.ts';
import { becomeCandidate, becomeFollower, becomePreCandidate } from './roles.ts';
import type { RaftState } from './state/state.ts';
import type { NodeId, PreVoteRequest, PreVoteResponse, VoteRequest, VoteResponse } from './types.ts';

/**
 * Returns whether this node may campaign. Voters of the current configuration may. So may a voter whose
 * removal is not known to be committed: if only its log holds the new configuration, no other node can win
 * (thesis 4.2.2). Its own vote does not count.
 */
export function isPromotable(state: RaftState): boolean {
  if (state.installing || state.standsAside) return false;
  if (isVoter(state.configuration, state.id)) return true;
  const previous = state.history.previous();
  return (
    state.history.currentIndex > state.view.commitIndex &&
    previous !== undefined &&
    isVoter(previous, state.id)
  );
}

/** Starts an election. Runs a pre-vote first, unless this is a leadership transfer. */
export function campaign(state: RaftState, transfer: boolean): void {
  if (state.role === 'leader' || !isPromotable(state)) return;
  if (transfer) {
    startElection(state, true);
    return;
  }
  becomePreCandidate(state);
  if (electionResult(state.configuration, state.votes) === 'won') {
    startElection(state, false);
    return;
  }
  const { lastIndex, lastTerm } = state.view;
  forEachOtherVoter(state, (to) => {
    state.send({ type: 'preVoteRequest', from: state.id, to, term: state.term + 1, lastIndex, lastTerm });
  });
}

function startElection(state: RaftState, transfer: boolean): void {
  becomeCandidate(state);
  if (electionResult(state.configuration, state.votes) === 'won') {
    becomeLeader(state);
    return;
  }
  const { term, view } = state;
  const { lastIndex, lastTerm } = view;
  forEachOtherVoter(state, (to) => {
    state.sendAfterAppend({ type: 'voteRequest', from: state.id, to, term, lastIndex, lastTerm, transfer });
  });
}

function forEachOtherVoter(state: RaftState, visit: (to: NodeId) => void): void {
  for (const { id } of state.configuration.members) {
    if (id !== state.id && isVoter(state.configuration, id)) visit(id);
  }
}

/** Records a vote or pre-vote, and changes role if it decides the election. */
export function countVote(state: RaftState, message: PreVoteResponse | VoteResponse): void {
  if (!state.votes.has(message.from)) state.votes.set(message.from, message.granted);
  const result = electionResult(state.configuration, state.votes);
  if (result === 'pending') return;
  if (result === 'lost') becomeFollower(state, state.term, 0);
  else if (state.role === 'preCandidate') startElection(state, false);
  else becomeLeader(state);
}

/** Returns true if this node is the leader or has heard from one within the election timeout. */
export function leaderIsAlive(state: RaftState): boolean {
  return state.leader !== 0 && state.electionElapsed < state.options.electionTicks;
}

/**
 * Handles a pre-vote request of any term without changing the local term or vote. A grant carries the
 * requested term, a rejection this node's term.
 */
export function onPreVoteRequest(state: RaftState, message: PreVoteRequest): void {
  const granted =
    message.term > state.term &&
    !leaderIsAlive(state) &&
    state.view.isUpToDate(message.lastIndex, message.lastTerm);
  const term = granted ? message.term : state.term;
  state.send({ type: 'preVoteResponse', from: state.id, to: message.from, term, granted });
  // Yield to the stronger pre-candidate. Otherwise both would become candidates in the same term and split
  // the vote.
  if (granted && state.role === 'preCandidate' && winsTieBreak(state, message))
    becomeFollower(state, state.term, 0);
}

/**
 * Returns true if the other pre-candidate wins the tie-break: it has a newer log, or an equal log and a lower
 * id.
 * REQUIRES: its log is at least as up to date as this node's.
 */
function winsTieBreak({ id, view }: RaftState, { from, lastIndex, lastTerm }: PreVoteRequest): boolean {
  const equal = lastIndex === view.lastIndex && lastTerm === view.lastTerm;
  return !equal || from < id;
}

/**
 * Handles a vote request of the current term. The first eligible candidate gets the vote, and gets it again
 * if it retries.
 */
export function onVoteRequest(state: RaftState, message: VoteRequest): void {
  const canVote = state.vote === message.from || (state.vote === 0 && state.leader === 0);
  const granted = canVote && state.view.isUpToDate(message.lastIndex, message.lastTerm);
  if (granted) {
    state.vote = message.from;
    // Return to the normal election timeout, so that this election has time to finish.
    state.fastElectionTicks = 0;
    if (state.role === 'preCandidate') becomeFollower(state, state.term, 0);
    state.resetElectionTimer();
  }
  respondToVote(state, message.from, granted);
}

export function respondToVote(state: RaftState, to: NodeId, granted: boolean): void {
  state.sendAfterAppend({ type: 'voteResponse', from: state.id, to, term: state.term, granted });
}
