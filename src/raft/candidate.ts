/**
 * The candidate and pre-candidate roles (Raft paper, section 5.2). Both count votes until they win, lose, or
 * discover a leader.
 */
import { countVote } from './election.ts';
import { isLeaderMessage, stepFollower } from './follower.ts';
import { becomeFollower } from './roles.ts';
import type { RaftState } from './state/state.ts';
import type { Message } from './types.ts';

/** Handles a message of the current term. A pre-candidate also receives grants for the next term. */
export function stepCandidate(state: RaftState, message: Message): void {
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
