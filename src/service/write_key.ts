/**
 * Parses the idempotency keys that clients of text protocols send: `SESSION.SEQUENCE`, where the sequence
 * starts at 1.
 *
 * These clients do not acknowledge responses, so the node keeps a session's newest `RETAINED_RESULTS`
 * results. A retry of an older write is rejected, never applied twice.
 */
import { KvError } from '../foundation/errors.ts';
import type { WriteId } from '../kv/model/command.ts';

const RETAINED_RESULTS = 1_000;

const WRITE_KEY = /^([1-9]\d{0,15})\.([1-9]\d{0,15})$/;

/**
 * @param maxSessionResults The maximum number of results that the node keeps per session.
 * @throws KvError INVALID_ARGUMENT
 */
export function writeIdOf(key: string, maxSessionResults: number): WriteId {
  const [, session, sequence] = (WRITE_KEY.exec(key) ?? []).map(Number);
  if (!Number.isSafeInteger(session) || !Number.isSafeInteger(sequence)) throw malformedKeyError(key);
  const retained = Math.min(RETAINED_RESULTS, maxSessionResults);
  return { session: session!, sequence: sequence!, acknowledgedBelow: Math.max(1, sequence! - retained + 1) };
}

const malformedKeyError = (key: string): KvError =>
  new KvError(
    'INVALID_ARGUMENT',
    `invalid idempotency key ${JSON.stringify(key.slice(0, 100))}: expected SESSION.SEQUENCE, two positive integers`,
  );
