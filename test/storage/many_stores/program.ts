/** Loads many stores, reads them back, and prints the most anonymous memory that it saw, in MiB. */
import { randomBytes } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { open } from '../../../src/index.ts';

export interface Load {
  readonly directory: string;
  readonly stores: number;
  readonly valueBytes: number;
  readonly batches: number;
  readonly batchSize: number;
  readonly durability: 'os' | 'fsync';
  readonly isSideBySide: boolean;
}

const load: Load = JSON.parse(process.argv[2]!);
const config = { storage: { durability: load.durability }, node: { requestTimeoutMs: 120_000 } };
const openStore = (n: number) => open({ path: `${load.directory}/${n}`, config });
const stores = await Promise.all(Array.from({ length: load.stores }, (_, n) => openStore(n)));
const value = randomBytes(load.valueBytes);
let peakKib = 0;

async function forAll(work: (store: (typeof stores)[number], batch: number) => Promise<unknown>) {
  const run = async (store: (typeof stores)[number]): Promise<void> => {
    for (let batch = 0; batch < load.batches; batch++) {
      await work(store, batch);
      const status = readFileSync('/proc/self/status', 'utf8');
      peakKib = Math.max(peakKib, Number(/^RssAnon:\s*(\d+)/m.exec(status)![1]));
    }
  };
  if (load.isSideBySide) await Promise.all(stores.map(run));
  else for (const store of stores) await run(store);
}

const keysOf = (batch: number): string[] => Array.from({ length: load.batchSize }, (_, n) => `${batch}/${n}`);
await forAll((store, batch) => store.batch(keysOf(batch).map((key) => ({ type: 'put', key, value }))));
await forAll(async (store, batch) => {
  for (const found of await store.getMany(keysOf(batch)))
    if (found === undefined || !value.equals(found)) throw new Error(`a value of batch ${batch} is lost`);
});
await Promise.all(stores.map((store) => store.close()));
console.log(Math.ceil(peakKib / 1024));
