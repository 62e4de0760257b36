/**
 * Parses the idempotency keys that clients of text protocols send: `SESSION.SEQUENCE`, where the sequence
 * starts at 1.
 *
 * These clients do not acknowledge responses, so the node keeps a session's newest `KEPT_ANSWERS` results. A
 * retry of an older write is rejected, never applied twice.
 */
import { KvError } from '../errors.ts';
import type { WriteId } from '../kv/model/command.ts';

const KEPT_ANSWERS = 1_000;

const WRITE_KEY = /^([1-9]\d{0,15})\.([1-9]\d{0,15})$/;

/**
 * @param maxSessionResults The maximum number of results that the node keeps per session.
 * @throws KvError INVALID_ARGUMENT
 */
export function writeIdOf(key: string, maxSessionResults: number): WriteId {
  const [, session, sequence] = (WRITE_KEY.exec(key) ?? []).map(Number);
  if (!Number.isSafeInteger(session) || !Number.isSafeInteger(sequence)) throw malformed(key);
  const kept = Math.min(KEPT_ANSWERS, maxSessionResults);
  return { session: session!, sequence: sequence!, acknowledgedBelow: Math.max(1, sequence! - kept + 1) };
}

const malformed = (key: string): KvError =>
  new KvError(
    'INVALID_ARGUMENT',
    `the key of a write is ${JSON.stringify(key.slice(0, 100))}, allowed: SESSION.SEQUENCE, two whole numbers from 1`,
  );
