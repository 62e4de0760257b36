/**
 * Benchmark adapter for LevelDB (classic-level). Compression is off because the values are incompressible.
 * Larger files, write buffer and cache performed best among the settings tried, including the defaults.
 */
import { ClassicLevel } from 'classic-level';
import type { Dataset } from '../../cases/engine/data.ts';
import { assertAbsent, type Durability, type EngineStore, inFlight, type ScanTotals } from './peer.ts';

const MIB = 1024 * 1024;
const LOAD_BATCH = 1_000;
const LOADS_IN_FLIGHT = 2;
const SCAN_ENTRIES = 1_000;

/** Opens the database with the benchmark's settings. The threads section uses it too. */
export async function openClassicLevelDatabase(
  directory: string,
  multithreading: boolean,
): Promise<ClassicLevel<Uint8Array, Uint8Array>> {
  const database = new ClassicLevel<Uint8Array, Uint8Array>(directory, {
    keyEncoding: 'buffer',
    valueEncoding: 'buffer',
  });
  await database.open({
    compression: false,
    writeBufferSize: 16 * MIB,
    cacheSize: 64 * MIB,
    maxFileSize: 16 * MIB,
    multithreading,
  });
  return database;
}

export async function openClassicLevel(
  directory: string,
  durability: Durability,
  data: Dataset,
): Promise<EngineStore> {
  const database = await openClassicLevelDatabase(directory, false);
  const sync = durability === 'fsync';
  const { keys } = data;
  const writeBatch = (from: Dataset, start: number, end: number): Promise<void> => {
    const operations: { type: 'put'; key: Uint8Array; value: Uint8Array }[] = [];
    for (let n = start; n < end; n++)
      operations.push({ type: 'put', key: from.keys.at(n), value: from.valueOf(n) });
    return database.batch(operations, { sync });
  };
  return {
    puts: [
      {
        note: 'await put',
        operation: { kind: 'promise', run: (n) => database.put(keys.at(n), data.valueOf(n), { sync }) },
      },
    ],
    get: { kind: 'now', run: (n) => data.check(n, database.getSync(keys.at(n))) },
    getNote: 'getSync',
    getAbsent: (absent) => ({
      kind: 'now',
      run: (n) => assertAbsent(database.getSync(absent.keys.at(n))),
    }),
    batch: (size) => ({ kind: 'promise', run: (n) => writeBatch(data, n * size, (n + 1) * size) }),
    batchNote: 'await batch',
    async scan(): Promise<ScanTotals> {
      let entries = 0;
      let bytes = 0;
      const iterator = database.iterator({ highWaterMarkBytes: 4 * MIB });
      for (;;) {
        const page = await iterator.nextv(SCAN_ENTRIES);
        if (page.length === 0) break;
        entries += page.length;
        for (const [key, value] of page) bytes += key.length + value.length;
      }
      await iterator.close();
      return { entries, bytes };
    },
    load: (sorted) => {
      const { count } = sorted.keys;
      return inFlight(Math.ceil(count / LOAD_BATCH), LOADS_IN_FLIGHT, (i) =>
        writeBatch(sorted, i * LOAD_BATCH, Math.min((i + 1) * LOAD_BATCH, count)),
      );
    },
    loadNote: `batches of ${LOAD_BATCH}, ${LOADS_IN_FLIGHT} in flight`,
    close: () => database.close(),
  };
}
