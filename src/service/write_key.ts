/**
 * Ids of writes as clients of text protocols give them: `SESSION.SEQUENCE`, where the client counts the writes of a session from 1.
 *
 * Such a client does not say which answers it has. So the newest KEPT_ANSWERS of a session are kept: a write that is repeated later is rejected, never applied again.
 */
import { KvError } from '../errors.ts';
import type { WriteId } from '../kv/model/command.ts';

const KEPT_ANSWERS = 1_000;

const WRITE_KEY = /^([1-9]\d{0,15})\.([1-9]\d{0,15})$/;

/**
 * @param maxSessionResults answers that the node keeps for a session at most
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
