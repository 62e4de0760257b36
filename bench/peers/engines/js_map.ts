/**
 * A baseline without persistence: a JavaScript Map that copies values in and out. The measurement includes
 * converting the byte keys to strings.
 */
import type { Dataset } from '../../cases/engine/data.ts';
import { assertAbsent, type EngineStore, type ScanTotals } from './peer.ts';

/** Contents of the most recently closed store, by directory, so that reopening restores them. */
const closed = new Map<string, Map<string, Buffer>>();

export async function openJsMap(
  directory: string,
  _durability: unknown,
  data: Dataset,
): Promise<EngineStore> {
  const map = closed.get(directory) ?? new Map<string, Buffer>();
  closed.clear();
  const put = (from: Dataset, n: number): void => {
    map.set(from.keys.at(n).toString('latin1'), Buffer.from(from.valueOf(n)));
  };
  const get = (from: Dataset, n: number): Buffer | undefined => {
    const value = map.get(from.keys.at(n).toString('latin1'));
    return value === undefined ? undefined : Buffer.from(value);
  };
  return {
    puts: [{ note: 'set, in memory only', operation: { kind: 'now', run: (n) => put(data, n) } }],
    get: { kind: 'now', run: (n) => data.check(n, get(data, n)) },
    getNote: 'get and copy',
    getAbsent: (absent) => ({ kind: 'now', run: (n) => assertAbsent(get(absent, n)) }),
    batch: (size) => ({
      kind: 'now',
      run(n) {
        for (let i = n * size; i < (n + 1) * size; i++) put(data, i);
      },
    }),
    batchNote: 'a loop',
    async scan(): Promise<ScanTotals> {
      let entries = 0;
      let bytes = 0;
      for (const key of [...map.keys()].sort()) {
        entries++;
        bytes += key.length + Buffer.from(map.get(key)!).length;
      }
      return { entries, bytes };
    },
    async load(sorted: Dataset): Promise<void> {
      for (let n = 0; n < sorted.keys.count; n++) put(sorted, n);
    },
    loadNote: 'a loop',
    async close(): Promise<void> {
      closed.set(directory, map);
    },
  };
}
