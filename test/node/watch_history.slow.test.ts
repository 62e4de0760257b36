/** Tests that catching up on history costs about as much as the history is long. */
import * as assert from 'uvu/assert';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { MergeInput } from '../../src/storage/tables/merge/merge_input.ts';
import { test } from '../support/suite.ts';
import { startSingleNode } from './single_node.ts';

const VERSIONS = 600;
const VALUE_BYTES = 40_000;

for (const place of ['memtables', 'tables'])
  for (const prevKv of [false, true])
    test(`reads each version of an overwritten key only a few times (${place}, prevKv ${prevKv})`, async () => {
      const config = { storage: { memtableSizeBytes: 64 << 20 } };
      const { store, node } = await startSingleNode(new MemoryDisk(), config, 'io');
      const { engine, applier } = node.parts.replication;
      const { revision } = await store.put('a', '');
      for (let n = 0; n < VERSIONS; n++) await store.put('hot', String(n).padEnd(VALUE_BYTES));
      if (place === 'tables')
        await engine.checkpoint(applier.appliedIndex, applier.appliedTerm, applier.capture);

      let [records, windows] = [0, 0];
      const versions = engine.versions.bind(engine);
      engine.versions = async (request) => {
        const page = await versions(request);
        records += page.records.length;
        return page;
      };
      const { fillSync, fillAsync } = MergeInput.prototype;
      const counted = <T>(fill: () => T) =>
        function (this: MergeInput): T {
          windows++;
          return fill.call(this);
        };
      Object.assign(MergeInput.prototype, { fillSync: counted(fillSync), fillAsync: counted(fillAsync) });
      const numberOf = (value?: Uint8Array) => value && Number(Buffer.from(value).toString());
      try {
        let n = 0;
        for await (const event of store.watch({ key: 'hot', fromRevision: revision + 1, prevKv })) {
          assert.is(event.type === 'put' && numberOf(event.value), n);
          assert.is(numberOf(event.previous?.value), prevKv && n > 0 ? n - 1 : undefined);
          if (++n === VERSIONS) break;
        }
      } finally {
        Object.assign(MergeInput.prototype, { fillSync, fillAsync });
        await store.close();
      }
      assert.ok(records < 7 * VERSIONS, `${records} records`);
      assert.ok(windows < 3 * VERSIONS, `${windows} reads of tables`);
      assert.is(windows > 0, place === 'tables');
    });

test.run();
