/**
 * Workload for serial_check.ts: random gets, ranges, puts, deletes and range deletes in `store.transaction`,
 * on so few keys that transactions often conflict.
 *
 * Invariant: nothing else writes a key under `DATA` or `JOURNAL`.
 */
import type { KeyEntry, Store, Transaction } from '../../../../src/client/types/store_types.ts';
import { KvError } from '../../../../src/foundation/errors.ts';
import type { SeededRandom } from '../../../../src/sim/core/seeded_random.ts';
import {
  type AttemptSeen,
  type AttemptStep,
  isWriteStep,
  type Pairs,
  type SerialEnd,
} from '../guarantees/serial_check.ts';

export type TextStore = Store<string, string, string>;
export type TextTransaction = Transaction<string, string, string>;

export const DATA = 'data/';
const JOURNAL = 'journal/';
const KEYS = 16;

const keyAt = (at: number): string => `${DATA}${String(at).padStart(2, '0')}`;
const pairsOf = (entries: readonly KeyEntry<string, string>[]): Pairs =>
  entries.map(({ key, value }) => [key, value]);

/**
 * Runs one transaction, and adds its attempts to `seen`.
 * @param alsoWrite Adds writes of another layer to an attempt that writes.
 * @throws KvError if the transaction fails
 */
export async function transactOnce(
  store: TextStore,
  random: SeededRandom,
  nowMs: () => number,
  seen: AttemptSeen[],
  alsoWrite: (tx: TextTransaction, id: string) => void,
): Promise<void> {
  const timeoutMs = random.chance(0.1) ? random.int(20, 300) : random.int(1_000, 4_000);
  const isReadOnly = random.chance(0.2);
  let last: AttemptSeen | undefined;
  const work = async (tx: TextTransaction): Promise<void> => {
    // A repeat claims that the previous attempt wrote nothing.
    if (last !== undefined) last.outcome = 'fail';
    const id = `t${seen.length}`;
    const attempt: AttemptSeen = { id, calledMs: nowMs(), endedMs: nowMs(), outcome: 'fail', steps: [] };
    seen.push(attempt);
    last = attempt;
    for (let left = random.int(2, 6); left > 0; left--) {
      const reads = isReadOnly || random.chance(0.45);
      attempt.steps.push(reads ? await read(tx, random) : write(tx, random, `${id}.${left}`));
      attempt.endedMs = nowMs();
    }
    if (attempt.steps.some(isWriteStep)) {
      tx.put(JOURNAL, id, { appendRevision: true });
      alsoWrite(tx, id);
    }
    attempt.outcome = 'info';
  };
  try {
    await store.transaction(work, { timeoutMs, maxAttempts: random.pick([1, 4, 8]) });
    Object.assign(last!, { outcome: 'ok', endedMs: nowMs() });
  } catch (error) {
    if (last !== undefined && error instanceof KvError && !error.maybeApplied) last.outcome = 'fail';
    throw error;
  }
}

function drawRange(random: SeededRandom, maxKeys: number): { start: string; end: string } {
  const from = random.int(0, KEYS - 1);
  return { start: keyAt(from), end: keyAt(from + random.int(1, maxKeys)) };
}

async function read(tx: TextTransaction, random: SeededRandom): Promise<AttemptStep> {
  if (random.chance(0.4)) {
    const key = keyAt(random.int(0, KEYS - 1));
    return { type: 'get', key, value: await tx.get(key) };
  }
  const limit = random.chance(0.4) ? random.int(1, 3) : undefined;
  const options = { ...drawRange(random, KEYS / 2), limit, reverse: random.chance(0.3) };
  return { type: 'range', ...options, entries: pairsOf((await tx.range(options)).entries) };
}

function write(tx: TextTransaction, random: SeededRandom, value: string): AttemptStep {
  const chance = random.next();
  if (chance < 0.15) {
    const range = drawRange(random, KEYS / 4);
    tx.deleteRange(range);
    return { type: 'deleteRange', ...range };
  }
  const key = keyAt(random.int(0, KEYS - 1));
  if (chance < 0.35) {
    tx.delete(key);
    return { type: 'delete', key };
  }
  tx.put(key, value);
  return { type: 'put', key, value };
}

/** Reads the data and the journal at one revision, without the code under test. */
export async function readSerialEnd(store: TextStore): Promise<SerialEnd & { readonly revision: number }> {
  const { revision, entries } = await store.range({ start: DATA, end: `${JOURNAL}~` });
  return {
    revision,
    journal: entries
      .filter(({ key }) => key.startsWith(JOURNAL))
      .map(({ value, modRevision }) => ({ id: value, revision: modRevision })),
    entries: pairsOf(entries.filter(({ key }) => key.startsWith(DATA))),
  };
}
