/** Tests that resuming a watch costs what it missed, whatever its range and the other watches. */
import * as assert from 'uvu/assert';
import { WatchHub } from '../../src/kv/watch/watch_hub.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { MergeInput } from '../../src/storage/tables/merge/merge_input.ts';
import type { WatchBatch } from '../../src/wire/messages/messages.ts';
import { key, keyName } from '../kv/commands.ts';
import { SeededRandom } from '../support/random.ts';
import { test } from '../support/suite.ts';
import { until } from '../support/waiting.ts';
import { startSingleNode } from './single_node.ts';

const KEYS = 10_000;
const MISSED = 8;

for (const place of ['memtables', 'tables'])
  for (const watchers of [1, 1_000])
    test(`reads about what ${watchers} watches of a large range have missed (${place})`, async () => {
      const random = new SeededRandom(watchers);
      const config = { storage: { memtableSizeBytes: 64 << 20 } };
      const { store, node } = await startSingleNode(new MemoryDisk(), config, 'io');
      const { engine, applier } = node.parts.replication;
      const values = new Map(Array.from({ length: KEYS }, (_, n) => [`k${n}`, `${n}`.padEnd(200)]));
      await Promise.all([...values].map(([name, value]) => store.put(name, value)));
      const changes: { revision: number; name: string; previous: string | undefined }[] = [];
      for (let n = 0; n < MISSED; n++) {
        const name = n % 3 === 0 ? 'k-hot' : `k${random.below(KEYS)}`;
        const previous = values.get(name);
        const isDelete = previous !== undefined && random.chance(0.4);
        const { revision } = await (isDelete ? store.delete(name) : store.put(name, `new ${n}`));
        if (isDelete) values.delete(name);
        else values.set(name, `new ${n}`);
        changes.push({ revision, name, previous });
      }
      if (place === 'tables')
        await engine.checkpoint(applier.appliedIndex, applier.appliedTerm, applier.capture);

      let [records, windows] = [0, 0];
      const versions = engine.versions.bind(engine);
      engine.versions = async (...request) => {
        const page = await versions(...request);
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
      const resume = async (n: number): Promise<() => boolean> => {
        const prevKv = n % 2 === 0;
        const missed = changes.slice(n === 0 ? 0 : random.below(MISSED));
        const seen: typeof changes = [];
        const deliver = ({ events }: WatchBatch): boolean => {
          for (const { record, previous } of events) {
            const text = previous && Buffer.from(previous.value).toString();
            seen.push({ revision: record.modRevision, name: keyName(record.key), previous: text });
          }
          return true;
        };
        const request = { start: key('k'), end: key('l'), fromRevision: missed[0]!.revision, prevKv };
        await node.service.watch(request, { deliver, end: () => undefined });
        return () => {
          if (seen.length < missed.length) return false;
          assert.equal(seen, prevKv ? missed : missed.map((change) => ({ ...change, previous: undefined })));
          return true;
        };
      };
      try {
        const checks = await Promise.all(Array.from({ length: watchers }, (_, n) => resume(n)));
        await until(() => records > KEYS || checks.every((isDone) => isDone()));
      } finally {
        Object.assign(MergeInput.prototype, { fillSync, fillAsync });
        await store.close();
      }
      assert.ok(records <= 2 * MISSED, `${records} records`);
      assert.ok(windows <= 4 * MISSED, `${windows} reads of tables`);
    });

test('visits no other watcher when one starts behind', () => {
  const hub = new WatchHub({ store: { revision: 10, oldestWatchable: 1 }, maxTotalQueueBytes: 1_000 });
  const sink = { deliver: () => true, end: () => undefined };
  const all: Map<number, unknown> = Reflect.get(hub, 'watchers');
  const values = all.values.bind(all);
  let visits = 0;
  all.values = () => {
    visits += all.size;
    return values();
  };
  for (let n = 0; n < 1_000; n++) {
    const range = { start: key(`k${n}`), end: undefined, fromRevision: 9, prevKv: false };
    const id = hub.register({ ...range, maxQueueBytes: 1_000, sink });
    assert.is(hub.lagging().length, 1);
    assert.is(hub.catchUp(id, 10, []), 'synced');
  }
  assert.ok(visits <= 1, `${visits} visits`);
});

test.run();
