/** A snapshot is linearizable if its node serves the call `readBarrier` first. */
import { KvError } from '../foundation/errors.ts';

/** Adds the remedy to the error of a barrier that has found no leader. */
export function withStaleAdvice(error: unknown, option: string): unknown {
  if (!(error instanceof KvError) || !['NO_LEADER', 'NOT_LEADER', 'TIMEOUT'].includes(error.code))
    return error;
  const advice = `a snapshot needs a leader to hold every acknowledged write; without one, ask for a stale snapshot (${option})`;
  return new KvError(error.code, `${error.message}: ${advice}`, { details: error.details, cause: error });
}
