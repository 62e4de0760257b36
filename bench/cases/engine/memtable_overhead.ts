/**
 * Measures a full memtable's overhead per key, beyond key and value bytes: hash index, skiplist, version
 * header and alignment.
 */
import { parseConfig } from '../../../src/foundation/settings/config.ts';
import { Memtable } from '../../../src/storage/memtable/memtable.ts';
import type { BenchResult } from '../../harness/result.ts';
import { Dataset, KEY_BYTES, KeySet } from './data.ts';

export function memtableOverhead(): BenchResult {
  const { memtableSizeBytes } = parseConfig({}).storage;
  const data = new Dataset(new KeySet(Math.ceil(memtableSizeBytes / KEY_BYTES / 16), 'shuffled'));
  const memtable = new Memtable({ sizeBytes: memtableSizeBytes });
  const { usedBytes: emptyBytes } = memtable;
  for (let n = 0; n < data.keys.count && !memtable.full; n++)
    memtable.put(data.keys.at(n), data.valueOf(n), n + 1, n + 1, 1, 0, 0, 0n, 0);
  const overheadBytes = memtable.usedBytes - memtable.dataBytes;
  const sizeMb = memtableSizeBytes / 1024 ** 2;
  return {
    peer: 'kvorum',
    case: 'memtable overhead',
    bytesPerKey: overheadBytes / memtable.keyCount,
    note: `beyond key and value; ${memtable.keyCount} keys fill ${sizeMb} MiB, of which ${emptyBytes} B are taken when empty`,
  };
}
