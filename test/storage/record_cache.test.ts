/** Tests the record cache: the engine with it against a model, and for which gets it takes memory. */
import * as assert from 'uvu/assert';
import { isBorrowed, liveRecord, type ScanPage, type StoredRecord } from '../../src/foundation/record.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { StorageEngine } from '../../src/storage/engine/engine.ts';
import { RecordCache } from '../../src/storage/engine/record_cache.ts';
import { firstSeed } from '../support/budget.ts';
import { seeded } from '../support/seeded.ts';
import { test } from '../support/suite.ts';
import { ColdTree } from './async_tree.ts';
import { formatRecord, plainRecord, RecordModel, randomKey } from './record_model.ts';
import { SteppedPorts } from './stepped_ports.ts';
import { NEWEST, openTestTree } from './tables/tree_lab.ts';

const [KIB, MIB] = [1024, 1024 * 1024];
const NO_STATE = () => new Uint8Array(0);

for (const compression of ['none', 'lz4'] as const)
  for (const isCold of [false, true])
    test(`answers as a model does with compression ${compression} and ${isCold ? 'slow' : 'fast'} files`, async () => {
      const random = seeded(firstSeed() + Number(isCold));
      const ports = new SteppedPorts();
      const settings = { compression, minSeparatedBytes: 300 };
      const tables = await openTestTree({ disk: new MemoryDisk(), ports, settings });
      const engine = new StorageEngine({
        config: { memtableSizeBytes: MIB, maxFrozenMemtables: 2 },
        tree: isCold ? new ColdTree(tables) : tables,
        ports,
        // Too small for all keys, so that freed records are reused.
        recordCache: { limitBytes: 128 * KIB, mayGrow: () => true },
      });
      const model = new RecordModel();
      const expected = (key: Uint8Array, revision: number) =>
        formatRecord(liveRecord(model.get(key, revision)));
      const write = (): void => {
        const one = model.randomWrite(random, 3 * KIB);
        model.add(one);
        const { key, value, modRevision, createRevision, version, subRevision, flags, lease } = one;
        engine.put(
          key,
          value,
          modRevision,
          createRevision,
          version,
          subRevision,
          flags,
          lease,
          one.expiresAtMs,
        );
        engine.afterEntry(modRevision, 1, NO_STATE);
      };
      const flush = () => engine.checkpoint(model.revision, 1, NO_STATE);
      const pending: Promise<unknown>[] = [];
      let [oldest, hits] = [0, 0];
      for (let turn = 0; turn < 600; turn++) {
        const views: [StoredRecord | undefined, string][] = [];
        for (let step = 0; step < 20; step++) {
          if (random() < 0.25) write();
          const key = randomKey(random);
          const revision = Math.max(
            oldest,
            model.revision - (random() < 0.7 ? 0 : Math.floor(random() * 80)),
          );
          const wanted = expected(key, revision);
          const found = engine.get(key, revision, random() < 0.3);
          if (found instanceof Promise)
            pending.push(found.then((one) => assert.is(formatRecord(one), wanted)));
          else views.push([found, wanted]);
          assert.is(formatRecord(liveRecord(engine.latest(key))), expected(key, NEWEST));
          if (step % 5 !== 0) continue;
          const range = {
            start: key,
            end: undefined,
            reverse: false,
            keysOnly: false,
            limit: 5,
            maxBytes: MIB,
          };
          const shown = ({ records }: ScanPage) => records.map(formatRecord);
          const wantedPage = shown(model.scan({ ...range, revision }));
          const page = engine.scan({ ...range, revision });
          if (page instanceof Promise) pending.push(page.then((one) => assert.equal(shown(one), wantedPage)));
          else assert.equal(shown(page), wantedPage);
        }
        for (const [found, wanted] of views)
          assert.is(formatRecord(found), wanted, 'a view lasts for its turn');
        if (random() < 0.1) pending.push(flush());
        await ports.step();
        if (turn % 150 !== 149) continue;
        await Promise.all([flush(), ...pending.splice(0)]);
        for (let step = 0; step < 50; step++) {
          const found = await engine.get(randomKey(random), model.revision);
          if (found !== undefined && isBorrowed(found.value)) hits++;
        }
        // A snapshot brings writes that this engine has never seen.
        for (let step = 0; step < 100; step++) model.add(model.randomWrite(random, 3 * KIB));
        oldest = model.revision;
        const applied = { index: oldest, term: 1, state: NO_STATE() };
        await engine.install(
          applied,
          (async function* () {
            yield model.retained(oldest);
          })(),
          oldest,
        );
        engine.restoredAt(oldest, oldest);
      }
      await engine.close();
      assert.ok(hits > 20, `${hits} of 200 gets hit the cache`);
    });

test('does not cache a slow read whose key was written and flushed meanwhile', async () => {
  const ports = new SteppedPorts();
  const tree = new ColdTree(await openTestTree({ disk: new MemoryDisk(), ports }));
  const config = { memtableSizeBytes: MIB, maxFrozenMemtables: 2 };
  const recordCache = { limitBytes: MIB, mayGrow: () => true };
  const engine = new StorageEngine({ config, tree, ports, recordCache });
  const key = Buffer.from('\u0001key');
  const put = (revision: number): Promise<void> => {
    engine.put(key, Uint8Array.of(revision), revision, 1, revision, 0, 0, 0n, 0);
    return engine.checkpoint(revision, 1, NO_STATE);
  };
  await put(1);
  const get = tree.get.bind(tree);
  tree.get = async (...read) => {
    tree.get = get;
    const record = await get(...read);
    await put(2);
    return record;
  };
  assert.is((await engine.get(key, NEWEST))?.modRevision, 1);
  assert.is((await engine.get(key, NEWEST))?.modRevision, 2);
  await engine.close();
});

/** Reads values of 1 KiB as the engine does. The limit of 32 MiB holds about 29,000. */
function cacheLab(mayGrow = (_moreBytes: number) => true) {
  const create = () => RecordCache.create({ limitBytes: 32 * MIB, mayGrow }, new SteppedPorts().timers)!;
  const value = new Uint8Array(KIB);
  const lab = {
    cache: create(),
    /** Returns the share of hits. */
    read(count: number, idOf: (at: number) => number): number {
      let hits = 0;
      for (let at = 0; at < count; at++) {
        const key = Buffer.from(`key${idOf(at)}`);
        if (lab.cache.get(key, NEWEST, false) !== undefined) hits++;
        else if (!lab.cache.offer(plainRecord(key, 1, value))) lab.cache = create();
      }
      return hits / count;
    },
  };
  return lab;
}

const among =
  (keys: number, random = seeded(1)) =>
  () =>
    Math.floor(random() * keys);

test('caches a working set that fits, within its first pass of random reads', () => {
  const lab = cacheLab();
  const draw = among(15_000);
  assert.ok(lab.read(45_000, draw) > 0.6);
  assert.ok(lab.read(20_000, draw) > 0.94);
  assert.ok(lab.cache.heldBytes < 22 * MIB);
});

test('caches keys that are read in a loop', () => {
  const lab = cacheLab();
  lab.read(75_000, (at) => at % 15_000);
  assert.ok(lab.read(15_000, (at) => at) > 0.97);
});

test('stays small for keys that are read once, or drawn from far more than it could hold', () => {
  const [hot, cold] = [among(500), among(1_000_000)];
  for (const idOf of [(at: number) => at, among(300_000), (at: number) => (at % 4 === 0 ? cold() : hot())]) {
    const lab = cacheLab();
    lab.read(100_000, idOf);
    assert.ok(lab.cache.heldBytes < 8 * MIB, `${lab.cache.heldBytes} bytes`);
  }
});

test('takes only what the budget grants, and starts over when the gets move to other keys', () => {
  const lab = cacheLab((moreBytes): boolean => lab.cache.heldBytes + moreBytes <= 6 * MIB);
  lab.read(30_000, among(15_000));
  assert.ok(lab.cache.heldBytes <= 6.2 * MIB);
  const moved = among(1_000);
  assert.ok(lab.read(20_000, () => 50_000 + moved()) < 0.1);
  lab.read(60_000, () => 50_000 + moved());
  assert.ok(lab.read(5_000, () => 50_000 + moved()) > 0.97);
});

test('reuses the memory of overwritten values, whatever their sizes', async () => {
  const ports = new SteppedPorts();
  const cache = RecordCache.create({ limitBytes: 32 * MIB, mayGrow: () => true }, ports.timers)!;
  const random = seeded(2);
  for (let revision = 1; revision <= 30_000; revision++) {
    const key = Buffer.from(`key${revision % 300}`);
    const record = plainRecord(key, revision, new Uint8Array(500 + Math.floor(random() * 1_000)));
    if (cache.remove(key)) cache.replace(record);
    cache.offer(record);
    if (revision % 50 === 0) await ports.step();
  }
  assert.ok(cache.heldBytes < MIB, `${cache.heldBytes} bytes`);
});

test.run();
