/** Gets and short ranges of an embedded store by tuple keys, beside the same by text keys. */
import { randomBytes } from 'node:crypto';
import { join } from 'node:path';
import { type AnyKey, open, type Store, type Value } from 'kvorum';
import { loadRound, type Operation } from '../../harness/load.ts';
import type { BenchOptions, Emit } from '../../harness/result.ts';
import { warmUpTurns } from '../../harness/warm_up.ts';
import { kvorumConfig } from '../../peers/engines/kvorum.ts';
import { takeTurns } from './turns.ts';

const LOAD_BATCH = 1_000;
const RANGE_ENTRIES = 10;

interface KeyForm {
  readonly view: Store<Value, Uint8Array, unknown>;
  keyOf(id: number): AnyKey;
  readonly end: AnyKey;
}

export async function measureTupleKeys(emit: Emit, options: BenchOptions): Promise<void> {
  const { directory, keys, rounds, seconds } = options;
  await using store = await open({ path: join(directory, 'tuples'), config: kvorumConfig('os') });
  const value = randomBytes(100);
  // Both build their key in each call, as an application does.
  const forms: Record<string, KeyForm> = {
    kvorum: { view: store.withTupleKeys(), keyOf: (id: number) => ['orders', id], end: ['orders', keys] },
    'text keys': {
      view: store.withTextKeys(),
      keyOf: (id: number) => `orders/${String(id).padStart(9, '0')}`,
      end: 'orders0',
    },
  };
  for (const { view, keyOf } of Object.values(forms))
    for (let from = 0; from < keys; from += LOAD_BATCH) {
      const length = Math.min(LOAD_BATCH, keys - from);
      await view.batch(Array.from({ length }, (_, at) => ({ type: 'put', key: keyOf(from + at), value })));
    }
  const measure = async (name: string, read: (form: KeyForm) => Operation) => {
    const turns = Object.entries(forms).map(
      ([peer, form]) => [peer, () => loadRound(1, seconds, read(form))] as const,
    );
    await warmUpTurns('embedded', turns);
    return takeTurns(emit, rounds, name, `${keys} records of 100 B`, turns);
  };
  const idOf = (n: number): number => (n * 7_919) % keys;
  await measure('tuple get', ({ view, keyOf }) => async (n) => {
    if ((await view.get(keyOf(idOf(n)))) === undefined) throw new Error('a record is not read');
  });
  await measure('tuple range', ({ view, keyOf, end }) => async (n) => {
    const { entries } = await view.range({ start: keyOf(idOf(n)), end, limit: RANGE_ENTRIES });
    if (entries.length === 0) throw new Error('a range is empty');
  });
}
