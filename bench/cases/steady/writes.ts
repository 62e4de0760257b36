/** Holds synced puts on an embedded engine, in that engine's own process. */
import { z } from 'zod';
import type { BenchResult } from '../../harness/result.ts';
import { openVersion } from '../../harness/versions.ts';
import { openDatabase, type PutOperation } from '../../peers/engines/level_rocksdb.ts';
import { LOAD_BATCH } from '../../peers/engines/peer.ts';
import type { Section } from '../engine/section.ts';
import { groupCommit } from './group_commit.ts';
import { holdLoad } from './held_load.ts';
import { keyOf, randomKey, randomValues } from './random_puts.ts';
import type { WritesTask } from './tasks.ts';

interface Writer {
  put(key: string, value: Buffer): Promise<unknown>;
  load(batch: PutOperation[]): Promise<unknown>;
  /** The number of versions that puts have replaced since the load, and that the engine must still keep. */
  retainedVersions(): Promise<number>;
  close(): Promise<void>;
}

const compactedSchema = z.object({ details: z.object({ compactRevision: z.coerce.number() }) });

async function openKvorum(library: string, { directory, ttlMs }: WritesTask): Promise<Writer> {
  const store = await openVersion(library, directory, 'fsync');
  const options = ttlMs === undefined ? undefined : { ttlMs };
  let loadedRevision = 0;
  return {
    put: (key, value) => store.put(key, value, options),
    async load(batch) {
      ({ revision: loadedRevision } = await store.batch(batch));
    },
    async retainedVersions() {
      // A read at the first revision fails with the oldest one that is retained.
      const oldest = await store.get(keyOf(0), { revision: 1 }).then(
        () => 0,
        (error: unknown) => {
          const compacted = compactedSchema.safeParse(error);
          if (!compacted.success) throw error;
          return compacted.data.details.compactRevision;
        },
      );
      const { revision } = await store.range({ limit: 1, keysOnly: true });
      return revision - Math.max(oldest, loadedRevision);
    },
    close: () => store.close(),
  };
}

async function openRocksDb(directory: string): Promise<Writer> {
  const database = await openDatabase(directory);
  const write = (batch: PutOperation[]): Promise<void> => database.batch(batch, { sync: true });
  const commit = groupCommit(write);
  return {
    put: (key, value) => commit({ type: 'put', key, value }),
    load: write,
    retainedVersions: async () => 0,
    close: () => database.close(),
  };
}

export async function openWrites(task: WritesTask): Promise<Section> {
  const { library, directory, keys, valueBytes, seconds, callers, isLoaded } = task;
  const writer = await (library === undefined ? openRocksDb(directory) : openKvorum(library, task));
  const nextValue = randomValues(valueBytes);
  const results: BenchResult[] = [];
  const load = async (): Promise<void> => {
    for (let first = 0; first < keys; first += LOAD_BATCH) {
      const length = Math.min(LOAD_BATCH, keys - first);
      await writer.load(
        Array.from({ length }, (_, i) => ({ type: 'put', key: keyOf(first + i), value: nextValue() })),
      );
    }
  };
  const keptBytes = async (): Promise<number> =>
    (keys + (await writer.retainedVersions())) * (keyOf(keys - 1).length + valueBytes);
  const hold = async (): Promise<void> => {
    const figures = await holdLoad({
      pace: { callers },
      seconds,
      valueBytes,
      directory,
      pids: [process.pid],
      put: () => writer.put(randomKey(keys), nextValue()),
      keptBytes: isLoaded ? keptBytes : undefined,
    });
    const note = `${valueBytes} B to ${keys.toLocaleString('en-US')} keys, last half of ${seconds} s`;
    results.push({ peer: task.peer, case: task.case, ...figures, note });
  };
  return {
    plan: isLoaded ? ['load', 'hold'] : ['hold'],
    step: (name) => (name === 'load' ? load() : hold()),
    results: () => results,
    close: () => writer.close(),
  };
}
