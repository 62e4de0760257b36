/** Decides which errors a client retries, on another node or a little later, and how long it waits first. */

import type { ErrorCode, KvError } from '../../foundation/errors.ts';
import { backoffMs } from '../../foundation/pacing/backoff.ts';
import { CALL_ERRORS, NODE_ERRORS } from '../../service/retried_errors.ts';

const RETRYABLE_ELSEWHERE = {
  /** A snapshot needs no leader. */
  snapshot: NODE_ERRORS,
  call: CALL_ERRORS,
  /** A read or a watch of a revision that another node may have applied already. */
  revision: [...CALL_ERRORS, 'FUTURE_REVISION'],
} satisfies Record<string, readonly ErrorCode[]>;

export type RequestKind = keyof typeof RETRYABLE_ELSEWHERE;

export function isRetryableElsewhere({ code }: KvError, kind: RequestKind): boolean {
  return RETRYABLE_ELSEWHERE[kind].includes(code);
}

/** Returns what a timeout's message adds in a cluster, where the last attempt seldom names the cause. */
export const outageHint = (hasLeader: boolean): string =>
  hasLeader
    ? '; the leader may be slow, or reach no majority'
    : '; no node within reach follows a leader: the cluster may have lost its majority';

const FIRST_PAUSE_MS = 25;
const MAX_PAUSE_MS = 400;
/** The errors that calls see while the cluster is electing a new leader. */
const ELECTION_ERRORS: ReadonlySet<string> = new Set(['NOT_LEADER', 'NO_LEADER', 'UNAVAILABLE', 'CLOSED']);
/** This many attempts outlast an election. Further failures indicate an outage. */
const ELECTION_ATTEMPTS = 16;

/**
 * Computes the backoff before a call's next attempt.
 *
 * Invariants:
 * - Delays are jittered, so clients that fail together do not retry together.
 * - Delays stay short during a possible election, which takes under a second. They grow if a node is
 *   overloaded or an outage persists.
 * - They grow further for a large request that is refused. A node must read it to its end even then, so quick
 *   retries would take the bandwidth of the requests that it has admitted.
 *
 * @param attempts The number of attempts so far, at least 1.
 * @param resendMs The longest delay for the request's size.
 */
export function retryPauseMs(
  { code }: KvError,
  attempts: number,
  random: () => number,
  resendMs = 0,
): number {
  const doublings = ELECTION_ERRORS.has(code) ? Math.max(1, attempts - ELECTION_ATTEMPTS) : attempts;
  const scale = code === 'OVERLOADED' ? Math.max(1, resendMs / MAX_PAUSE_MS) : 1;
  return scale * backoffMs(FIRST_PAUSE_MS, MAX_PAUSE_MS, doublings) * random();
}
