/**
 * Computes the backoff before a call's next attempt.
 *
 * Invariants:
 * - Delays are jittered, so clients that fail together do not retry together.
 * - Delays stay short during a possible election, which takes under a second. They grow if a node is
 *   overloaded or an outage persists.
 */
import type { KvError } from '../../foundation/errors.ts';

const FIRST_PAUSE_MS = 25;
const MAX_PAUSE_MS = 400;
/** The errors that calls see while the cluster is electing a new leader. */
const ELECTION_ERRORS: ReadonlySet<string> = new Set(['NOT_LEADER', 'NO_LEADER', 'UNAVAILABLE', 'CLOSED']);
/** This many attempts outlast an election. Further failures indicate an outage. */
const ELECTION_ATTEMPTS = 16;

/** @param attempts The number of attempts so far, at least 1. */
export function retryPauseMs({ code }: KvError, attempts: number, random: () => number): number {
  const doublings = ELECTION_ERRORS.has(code) ? Math.max(1, attempts - ELECTION_ATTEMPTS) : attempts;
  return Math.min(MAX_PAUSE_MS, FIRST_PAUSE_MS * 2 ** Math.min(doublings, 8)) * random();
}
