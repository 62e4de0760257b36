/**
 * How long a call pauses before its next attempt.
 *
 * Invariants: pauses are jittered, so that callers who failed together do not come back together; they stay short while the cluster may be electing a leader, which takes a
 * fraction of a second, and grow where a node is overloaded or an outage lasts.
 */
import type { KvError } from '../../errors.ts';

const FIRST_PAUSE_MS = 25;
const MAX_PAUSE_MS = 400;
/** What calls meet while the leader is gone and no other is elected yet. */
const DURING_ELECTION: ReadonlySet<string> = new Set(['NOT_LEADER', 'NO_LEADER', 'UNAVAILABLE', 'CLOSED']);
/** So many attempts outlast an election; what still fails then is an outage. */
const ELECTION_ATTEMPTS = 16;

/** @param attempts made so far, at least 1 */
export function retryPauseMs({ code }: KvError, attempts: number, random: () => number): number {
  const doublings = DURING_ELECTION.has(code) ? Math.max(1, attempts - ELECTION_ATTEMPTS) : attempts;
  return Math.min(MAX_PAUSE_MS, FIRST_PAUSE_MS * 2 ** Math.min(doublings, 8)) * random();
}
