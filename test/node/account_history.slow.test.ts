/** Tests that a transaction does not pay for the overwritten values that its ranges can seek past. */
import * as assert from 'uvu/assert';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { test } from '../support/suite.ts';
import { startSingleNode } from './single_node.ts';

const MIB = 1024 * 1024;
/** More than the block cache serves at the start of a scan. */
const RECORDS = 1_000;
const SAVES = 10;

for (const compression of ['none', 'lz4'] as const)
  test(`accepts a range over 5 MB of records with 50 MB of history (compression: ${compression})`, async () => {
    const config = {
      limits: { maxReadBytes: 16 * MIB },
      storage: { memtableSizeBytes: 64 * MIB, compression },
    };
    const disk = new MemoryDisk();
    const first = await startSingleNode(disk, config, 'io');
    const savedValue = (save: number): string => `${save}`.padEnd(5_000, 'x');
    for (let save = 1; save <= SAVES; save++)
      await first.store.batch(
        Array.from({ length: RECORDS }, (_, id) => ({
          type: 'put',
          key: `doc/${id}`,
          value: savedValue(save),
        })),
      );
    const { engine, applier } = first.node.parts.replication;
    await engine.checkpoint(applier.appliedIndex, applier.appliedTerm, applier.capture);
    await first.store.close();
    const { store } = await startSingleNode(disk, config, 'io');
    try {
      for (const reverse of [false, true]) {
        const { results } = await store.txn({
          then: [
            { type: 'range', prefix: 'doc/', reverse },
            { type: 'put', key: 'mark', value: 'x' },
          ],
        });
        const entries = results[0]?.type === 'range' ? results[0].entries : [];
        assert.equal(
          entries.map(({ version }) => version),
          new Array(RECORDS).fill(SAVES),
        );
      }
    } finally {
      await store.close();
    }
  });

test.run();
