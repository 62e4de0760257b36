/**
 * Transitions to follower, pre-candidate and candidate (Raft paper, figure 4), and the transfer of
 * leadership. The transition to leader is in leader.ts.
 *
 * Invariants:
 * - A leader that steps down rejects all pending reads, so that they are retried.
 * - A leader change rejects forwarded reads in the same way.
 */
import { brokenInvariant } from '../foundation/errors.ts';
import type { RaftState, WaitingRead } from './state/state.ts';
import type { NodeId, ReadIndexResponse, Role } from './types.ts';

/** Becomes a follower of `leader` (0 if unknown) in `term`. */
export function becomeFollower(state: RaftState, term: number, leader: NodeId): void {
  if (term < state.term) throw brokenInvariant(`the term goes back from ${state.term} to ${term}`);
  if (term > state.term) {
    state.term = term;
    state.vote = 0;
  }
  enterRole(state, 'follower', leader);
}

/** Enters the pre-vote phase (thesis 9.6), which changes neither term nor vote. */
export function becomePreCandidate(state: RaftState): void {
  enterRole(state, 'preCandidate', 0);
  state.votes.set(state.id, true);
}

/** Increments the term and votes for this node. Both must be durable before vote requests are sent. */
export function becomeCandidate(state: RaftState): void {
  state.term++;
  state.counts.elections++;
  state.vote = state.id;
  enterRole(state, 'candidate', 0);
  state.votes.set(state.id, true);
}

/** Sets the role and resets all per-role state. */
export function enterRole(state: RaftState, role: Role, leader: NodeId): void {
  if (state.role === 'leader') failPendingReads(state);
  if (state.leader !== leader)
    state.forwarded.clear((context) => state.readStates.push({ context, index: 0 }));
  state.role = role;
  state.leader = leader;
  state.votes.clear();
  state.progress.clear();
  state.followers = [];
  state.ownTermCommitted = false;
  state.termDurable = false;
  state.replicationPending = false;
  state.transferee = 0;
  state.heartbeatElapsed = 0;
  state.leaderUnreachable = false;
  state.resetElectionTimer();
}

function failPendingReads(state: RaftState): void {
  state.reads.clear((read, index) => respondToRead(state, read, index));
}

/**
 * Delivers a read index: through `Ready` for a local read, or as a response to the follower that forwarded
 * it.
 */
export function respondToRead(state: RaftState, read: WaitingRead, index: number): void {
  if (read.from === state.id) state.readStates.push({ context: read.context, index });
  else state.send(readIndexResponse(state, read.from, read.context, index));
}

/** Builds a ReadIndex response. Index 0 means that the requester must retry. */
export function readIndexResponse(
  state: RaftState,
  to: NodeId,
  context: number,
  index: number,
): ReadIndexResponse {
  return { type: 'readIndexResponse', from: state.id, to, term: state.term, context, index };
}

/**
 * Leadership transfer (thesis 3.10): the leader stops accepting proposals, brings the target's log up to
 * date, and sends it TimeoutNow to start an election immediately.
 *
 * Invariants:
 * - Only a voter of the active configuration is sent TimeoutNow.
 * - If the target has not taken over within an election timeout, the leader accepts proposals again.
 *
 * Starts a transfer. Returns false if this node is not the leader or `to` is not a voter.
 */
export function transferLeadership(state: RaftState, to: NodeId): boolean {
  if (state.role !== 'leader' || !state.configuration.voters.includes(to)) return false;
  if (to === state.id) return true;
  state.transferee = to;
  state.transferElapsed = 0;
  sendTimeoutNowIfReady(state, to);
  return true;
}

/**
 * Sends TimeoutNow if `id` is the transfer target and has the whole log. Called when the transfer starts and
 * when a match index advances.
 */
export function sendTimeoutNowIfReady(state: RaftState, id: NodeId): void {
  if (state.transferee !== id || state.matchOf(id) !== state.view.lastIndex) return;
  sendTimeoutNow(state, id);
}

export function sendTimeoutNow(state: RaftState, to: NodeId): void {
  state.sendAsLeader({ type: 'timeoutNowRequest', from: state.id, to, term: state.term });
}

/**
 * Becomes a follower that does not campaign. A leader first sends TimeoutNow to the first of `successors`
 * that has all committed entries. If that one loses, a normal election follows.
 */
export function standAside(state: RaftState, successors: readonly NodeId[]): void {
  state.standsAside = true;
  if (state.role === 'leader') {
    const { configuration, view } = state;
    const next = successors.find(
      (id) => configuration.voters.includes(id) && state.matchOf(id) >= view.commitIndex,
    );
    if (next !== undefined) sendTimeoutNow(state, next);
  }
  if (state.role !== 'follower') becomeFollower(state, state.term, 0);
}

/** Runs on each leader tick. Aborts the transfer on timeout, or if the target is no longer a voter. */
export function tickTransfer(state: RaftState): void {
  if (state.transferee === 0) return;
  const isTargetRemoved = !state.configuration.voters.includes(state.transferee);
  if (++state.transferElapsed >= state.options.electionTicks || isTargetRemoved) state.transferee = 0;
}
