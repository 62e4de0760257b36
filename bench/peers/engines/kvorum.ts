/**
 * Benchmark adapter for Kvorum's public API. It uses the default settings, except for the case's durability
 * and the --tree option.
 */

import { pathToFileURL } from 'node:url';
import type * as Kvorum from 'kvorum';
import { z } from 'zod';
import type { Dataset } from '../../cases/engine/data.ts';
import {
  assertAbsent,
  type Durability,
  type EngineStore,
  inFlight,
  LOAD_BATCH,
  type ScanTotals,
} from './peer.ts';

const LOADS_IN_FLIGHT = 1;

/** The environment variable that passes --tree to the child processes. */
export const TREE_VARIABLE = 'KVORUM_BENCH_TREE';

const treeSchema = z.enum(['tables', 'rocksdb']).optional();

export function kvorumConfig(durability: Durability): Kvorum.ConfigInput {
  const tree = treeSchema.parse(process.env[TREE_VARIABLE]);
  return { storage: { durability, ...(tree === undefined ? {} : { tree }) } };
}

export async function openKvorum(
  library: string,
  directory: string,
  durability: Durability,
  data: Dataset,
): Promise<EngineStore> {
  const { open }: typeof Kvorum = await import(pathToFileURL(library).href);
  const store = await open({ path: directory, config: kvorumConfig(durability) });
  const { keys } = data;
  const writeBatch = (from: Dataset, start: number, end: number): Promise<unknown> => {
    const operations: { type: 'put'; key: Uint8Array; value: Uint8Array }[] = [];
    for (let n = start; n < end; n++)
      operations.push({ type: 'put', key: from.keys.at(n), value: from.valueOf(n) });
    return store.batch(operations);
  };
  return {
    puts: [
      {
        note: `await put, durability ${durability}`,
        operation: { kind: 'promise', run: (n) => store.put(keys.at(n), data.valueOf(n)) },
      },
    ],
    get: { kind: 'read', run: (n) => store.get(keys.at(n)), check: (n, answer) => data.check(n, answer) },
    getNote: 'await get, linearizable',
    getAbsent: (absent) => ({
      kind: 'read',
      run: (n) => store.get(absent.keys.at(n)),
      check: (_n, answer) => assertAbsent(answer),
    }),
    batch: (size) => ({ kind: 'promise', run: (n) => writeBatch(data, n * size, (n + 1) * size) }),
    batchNote: 'await batch',
    async scan(): Promise<ScanTotals> {
      let entries = 0;
      let bytes = 0;
      for await (const { key, value } of store.scan()) {
        entries++;
        bytes += key.length + value.length;
      }
      return { entries, bytes };
    },
    load: (sorted) => {
      const { count } = sorted.keys;
      return inFlight(Math.ceil(count / LOAD_BATCH), LOADS_IN_FLIGHT, (i) =>
        writeBatch(sorted, i * LOAD_BATCH, Math.min((i + 1) * LOAD_BATCH, count)),
      );
    },
    loadNote: `batches of ${LOAD_BATCH}, ${LOADS_IN_FLIGHT} in flight`,
    close: () => store.close(),
  };
}
