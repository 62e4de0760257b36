/** Tests that a put which reuses the answer of its check sees what a new lookup would. */
import * as fc from 'fast-check';
import * as assert from 'uvu/assert';
import { realPorts } from '../../src/foundation/real_ports.ts';
import { FLAG_TOMBSTONE } from '../../src/foundation/record.ts';
import { parseConfig } from '../../src/foundation/settings/config.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { StorageEngine } from '../../src/storage/engine/engine.ts';
import { test } from '../support/suite.ts';
import { plainRecord } from './record_model.ts';
import { keyOf, openTestTree, stateAt } from './tables/tree_lab.ts';

const config = parseConfig({ storage: { memtableSizeBytes: 1 << 20 } }).storage;
const state = (): Uint8Array => Uint8Array.of(1);

async function openEngine() {
  const tree = await openTestTree({ disk: new MemoryDisk() });
  const engine = new StorageEngine({ config, tree, ports: realPorts() });
  // The highest key lies in the tree, so that no other is known to be new.
  engine.put(keyOf(9_999), state(), 1, 1, 1, 0, 0, 0n, 0);
  await engine.checkpoint(1, 1, state);
  return { engine, tree };
}

test('gives each put the newest version, whatever happens between its check and its turn', async () => {
  const kind = fc.constantFrom(
    'check',
    'check',
    'check',
    'apply',
    'apply',
    'refuse',
    'delete',
    'flush',
    'install',
  );
  await fc.assert(
    fc.property(fc.array(fc.tuple(kind, fc.nat(3)), { maxLength: 60, size: 'max' }), async (steps) => {
      const { engine } = await openEngine();
      const [checked, newest] = [[] as number[], new Map<number, number>()];
      // A store encodes one put after another in the same memory.
      const reused = keyOf(0);
      let revision = 1;
      const write = (id: number, flags: number): void => {
        const header = engine.header(keyOf(id));
        const found = header?.flags === FLAG_TOMBSTONE ? undefined : header;
        assert.is(found?.modRevision, newest.get(id));
        if (found !== undefined) assert.ok(Buffer.from(found.key).equals(keyOf(id)));
        engine.put(keyOf(id), new Uint8Array(0), ++revision, 1, 1, 0, flags, 0n, 0);
        engine.afterEntry(revision, 1, state);
        if (flags === 0) newest.set(id, revision);
        else newest.delete(id);
      };
      for (const [step, id] of steps) {
        if (step === 'check') {
          reused.set(keyOf(id));
          await engine.checkReadable({ keys: [], headers: [reused], ranges: [] });
          checked.push(id);
        } else if (step === 'apply' && checked.length > 0) write(checked.shift()!, 0);
        else if (step === 'refuse') checked.shift();
        else if (step === 'delete') write(id, FLAG_TOMBSTONE);
        else if (step === 'flush') await engine.checkpoint(revision, 1, state);
        else if (step === 'install') {
          newest.clear();
          newest.set(id, ++revision);
          const records = [id, 9_999].map((one) => plainRecord(keyOf(one), revision, state()));
          await engine.install(
            stateAt(revision),
            (async function* () {
              yield records;
            })(),
          );
        }
      }
      await engine.close();
    }),
  );
});

test('looks a key up once when other entries are applied between its check and its turn', async () => {
  const { engine, tree } = await openEngine();
  const ids = Array.from({ length: 2_500 }, (_, id) => id);
  for (const id of ids) engine.put(keyOf(id), state(), 2, 2, 1, id, 0, 0n, 0);
  await engine.checkpoint(2, 1, state);
  const { headerNow } = tree;
  let lookups = 0;
  tree.headerNow = (...given) => {
    lookups++;
    return headerNow.apply(tree, given);
  };
  // The second round goes round the end of the queue.
  for (const round of [1, 2]) {
    for (const id of [...ids, 5_000]) engine.checkReadable({ keys: [], headers: [keyOf(id)], ranges: [] });
    for (const id of ids) {
      assert.is(engine.header(keyOf(id))?.modRevision, 2);
      engine.afterEntry(2, 1, state);
    }
    assert.ok(lookups <= round * (ids.length + 1), `${lookups}`);
  }
  await engine.close();
});

test.run();
