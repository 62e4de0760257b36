/**
 * Leadership transfer (thesis 3.10): the leader stops accepting proposals, brings the target's log up to
 * date, and sends it TimeoutNow to start an election immediately.
 *
 * Invariants:
 * - Only a voter of the active configuration is sent TimeoutNow.
 * - If the target has not taken over within an election timeout, the leader accepts proposals again.
 */
import type { RaftState } from './state/state.ts';
import type { NodeId } from './types.ts';

/** Starts a transfer. Returns false if this node is not the leader or `to` is not a voter. */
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

/** Runs on each leader tick. Aborts the transfer on timeout, or if the target is no longer a voter. */
export function tickTransfer(state: RaftState): void {
  if (state.transferee === 0) return;
  const isTargetRemoved = !state.configuration.voters.includes(state.transferee);
  if (++state.transferElapsed >= state.options.electionTicks || isTargetRemoved) state.transferee = 0;
}
