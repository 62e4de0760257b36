/** Decides whether a member is close enough to the end of the leader's log not to delay commits. */
import type { RaftStatus } from '../../raft/types.ts';

/** The same lag that Raft allows when promoting a learner (raft/leader.ts). */
const MAX_LAG_ENTRIES = 1_024;

export function isCaughtUp(
  { lastIndex }: Pick<RaftStatus, 'lastIndex'>,
  { match, state }: RaftStatus['progress'][number],
): boolean {
  return state === 'replicate' && lastIndex - match <= MAX_LAG_ENTRIES;
}
