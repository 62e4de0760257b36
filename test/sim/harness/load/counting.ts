/**
 * Workload for counter_check.ts. Clients add one to a few shared counters, alone and in transactions. A
 * transaction also appends to a journal whose keys end in their revision, and reads the last key back.
 *
 * Invariant: nothing else writes a key under `COUNTER_PREFIX`.
 */
import type { Store, TxnOperation } from '../../../../src/client/types/store_types.ts';
import { KvError } from '../../../../src/foundation/errors.ts';
import type { SeededRandom } from '../../../../src/sim/core/seeded_random.ts';
import { COUNTER_PREFIX } from '../events/observations.ts';
import type { IncrementSeen } from '../guarantees/counter_check.ts';

const COUNTERS = [1, 2, 3].map((number) => `${COUNTER_PREFIX}${number}`);
const JOURNAL = `${COUNTER_PREFIX}journal/`;

/** Makes one call, and adds its increments to `seen`. */
export async function countOnce(
  store: Store,
  random: SeededRandom,
  nowMs: () => number,
  seen: IncrementSeen[],
): Promise<void> {
  const keys = random.shuffled(COUNTERS).slice(0, random.chance(0.7) ? 1 : 2);
  const timeoutMs = random.chance(0.1) ? random.int(20, 300) : random.int(1_000, 4_000);
  const calledMs = nowMs();
  const increments = keys.map(
    (key): IncrementSeen => ({
      key,
      calledMs,
      answeredMs: Number.POSITIVE_INFINITY,
      outcome: 'info',
      value: 0,
    }),
  );
  seen.push(...increments);
  try {
    const { values, journal } = await add(store, keys, timeoutMs);
    for (const [at, increment] of increments.entries())
      Object.assign(increment, { answeredMs: nowMs(), outcome: 'ok', value: values[at], journal });
  } catch (error) {
    if (!(error instanceof KvError)) throw error;
    if (!error.maybeApplied) for (const increment of increments) increment.outcome = 'fail';
  }
}

async function add(
  store: Store,
  keys: readonly string[],
  timeoutMs: number,
): Promise<{ values: number[]; journal?: IncrementSeen['journal'] }> {
  if (keys.length === 1) return { values: [await store.increment(keys[0]!, { timeoutMs })] };
  const then: TxnOperation[] = [
    ...keys.map((key) => ({ type: 'increment', key }) as const),
    { type: 'put', key: JOURNAL, value: '', appendRevision: true },
    { type: 'range', prefix: JOURNAL, reverse: true, limit: 1 },
  ];
  const { revision, results } = await store.withTextKeys().txn({ then }, { timeoutMs });
  const last = results.at(-1);
  const lastKey = (last?.type === 'range' && last.entries[0]?.key) || '';
  const values = results.map((result) => (result.type === 'increment' ? result.value : Number.NaN));
  return { values, journal: { revision, lastKey } };
}
