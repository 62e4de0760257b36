/** Compares the storage engine with a reference model, on both a synchronous and an asynchronous tree. */

import * as assert from 'uvu/assert';
import { realPorts } from '../../src/foundation/real_ports.ts';
import {
  copyRecord,
  copyWithoutValue,
  FLAG_TOMBSTONE,
  isBorrowed,
  type ScanPage,
  type ScanRequest,
  type StoredRecord,
} from '../../src/foundation/record.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { StorageEngine } from '../../src/storage/engine/engine.ts';
import { MemtablePool } from '../../src/storage/memtable/memtable.ts';
import { TablesTree } from '../../src/storage/tables/tables_tree.ts';
import type { Tree } from '../../src/storage/tree.ts';
import { seeded } from '../support/seeded.ts';
import { test } from '../support/suite.ts';
import { AsyncTree, ColdTree } from './async_tree.ts';
import {
  formatRecord,
  formatRecords,
  plainRecord,
  RecordModel,
  randomKey,
  randomScan,
  randomVersions,
} from './record_model.ts';

const ports = realPorts();
const LATEST_REVISION = Number.MAX_SAFE_INTEGER;
const CONFIG = { memtableSizeBytes: 1024 * 1024, maxFrozenMemtables: 2 };

function createEngine(tree: Tree, maxLoadedBytes?: number): StorageEngine {
  const pool = new MemtablePool({ sizeBytes: 256 * 1024 }, 3);
  return new StorageEngine({ config: CONFIG, tree, ports, pool, ...(maxLoadedBytes && { maxLoadedBytes }) });
}

function putRecord(engine: StorageEngine, record: StoredRecord): void {
  const { key, value, modRevision, createRevision, version, subRevision, flags, lease, expiresAtMs } = record;
  engine.put(key, value, modRevision, createRevision, version, subRevision, flags, lease, expiresAtMs);
}

function liveOnly(record: StoredRecord | undefined): StoredRecord | undefined {
  return record === undefined || (record.flags & FLAG_TOMBSTONE) !== 0 ? undefined : record;
}

/** Asserts that the records match. A tombstone at or below the compact revision may be missing. */
function assertSameOrCompacted(
  found: StoredRecord | undefined,
  wanted: StoredRecord | undefined,
  compactRevision: number,
): void {
  if (found === undefined && wanted !== undefined)
    assert.ok(
      liveOnly(wanted) === undefined && wanted.modRevision <= compactRevision,
      `lost ${formatRecord(wanted)}`,
    );
  else assert.is(formatRecord(found), formatRecord(wanted));
}

class EngineTrial {
  readonly model = new RecordModel();
  readonly random: () => number;
  readonly engine: StorageEngine;
  compactRevision = 0;
  index = 0;
  rotations = 0;

  constructor(engine: StorageEngine, seed: number) {
    this.engine = engine;
    this.random = seeded(seed);
  }

  /** Applies one entry like a state machine: loads keys, reads and writes. */
  async applyRandomEntry(): Promise<void> {
    const { engine, model, random } = this;
    if (engine.behind) await engine.caughtUp();
    const keys = Array.from({ length: 6 }, () => randomKey(random));
    const { start, end } = randomScan(random, 1, 2);
    const some = this.compactRevision + Math.floor(random() * (model.revision - this.compactRevision + 1));
    const old = Math.max(1, some);
    const hints = { reverse: random() < 0.5, keysOnly: random() < 0.3, limit: 1 + Math.floor(random() * 60) };
    const ranges = [0, old].map((revision) => ({ start, end, revision, ...hints }));
    const loading = engine.load({ keys, ranges, older: keys.map((key) => ({ key, revision: old })) });
    if (loading instanceof Promise) await loading;
    else assert.ok(engine.synchronous);
    this.#checkReads(keys, start, end, old);
    const count = 1 + Math.floor(random() * 12);
    for (let i = 0; i < count; i++) {
      const record = model.randomWrite(random, 4_000);
      model.add(record);
      putRecord(engine, record);
    }
    this.#checkReads(keys, start, end, old);
    this.index++;
    const before = engine.stats().frozenMemtables;
    engine.afterEntry(this.index, 1, () => {
      this.rotations++;
      return Uint8Array.of(this.index % 256);
    });
    assert.ok(engine.stats().frozenMemtables - before <= 1);
  }

  #checkReads(keys: Uint8Array[], start: Uint8Array, end: Uint8Array | undefined, old: number): void {
    const { engine, model, random, compactRevision } = this;
    for (const key of keys) {
      assertSameOrCompacted(engine.latest(key), model.get(key, LATEST_REVISION), compactRevision);
      assertSameOrCompacted(engine.at(key, old), model.get(key, old), compactRevision);
    }
    for (const revision of [old, LATEST_REVISION]) {
      const [reverse, limit] = [random() < 0.5, 1 + Math.floor(random() * 30)];
      const keysOnly = random() < 0.3;
      const request = { start, end, revision, reverse, limit, maxBytes: LATEST_REVISION, keysOnly };
      const [shown, wanted] = [engine.page(request), model.scan(request)];
      assert.equal(
        formatRecords(keysOnly ? shown.records.map(copyWithoutValue) : shown.records),
        formatRecords(wanted.records),
      );
      if (shown.records.length < limit) assert.is(shown.more, false);
    }
  }

  /** Starts client reads, as a door would. Captures the expected results before any later write. */
  read(): Promise<void> {
    const { engine, model, random, compactRevision } = this;
    const request = randomScan(random, Math.max(1, compactRevision), model.revision);
    const expected = withTextLines(model.scan(request));
    const versions = {
      ...randomVersions(random, compactRevision + 1, model.revision),
      minRevision: compactRevision + 1,
      maxRevision: model.revision,
    };
    const expectedVersions = withTextLines(model.versions(versions));
    const key = randomKey(random);
    const wanted = formatRecord(liveOnly(model.get(key, request.revision)));
    const [page, versionsPage, record] = [
      engine.scan(request),
      engine.versions(versions),
      engine.get(key, request.revision),
    ];
    const check = (what: string, found: ScanPage, want: ScanPage & { lines: string[] }): void => {
      assert.equal(formatRecords(found.records), want.lines, what);
      assert.is(found.more, want.more, what);
      if (found.owned)
        assert.not(
          found.records.some(({ key, value }) => isBorrowed(key) || isBorrowed(value)),
          what,
        );
    };
    const done = [
      Promise.resolve(page).then((found) => check(`scan ${JSON.stringify(request)}`, found, expected)),
      Promise.resolve(versionsPage).then((found) =>
        check(`versions ${JSON.stringify(versions)}`, found, expectedVersions),
      ),
      Promise.resolve(record).then((found) => assert.is(formatRecord(found), wanted)),
    ];
    return Promise.all(done).then(() => undefined);
  }
}

function withTextLines(page: ScanPage): ScanPage & { lines: string[] } {
  return { ...page, lines: formatRecords(page.records) };
}

async function runTrial(trial: EngineTrial, entries: number): Promise<void> {
  for (let i = 0; i < entries; i++) {
    await trial.applyRandomEntry();
    const reading = trial.read();
    if (i % 3 === 0) await trial.applyRandomEntry();
    await reading;
    if (i % 20 === 19) {
      trial.compactRevision = trial.model.revision - Math.floor(trial.random() * 40);
      trial.engine.compact(trial.compactRevision);
    }
  }
  assert.ok(trial.rotations > 4, `${trial.rotations} rotations`);
}

test('reads match a model across flushes and compactions when the LSM tree is synchronous', async () => {
  for (const seed of [1, 2]) {
    const tree = await TablesTree.open({ disk: new MemoryDisk(), path: '/tree', ports });
    const trial = new EngineTrial(createEngine(tree), seed);
    await runTrial(trial, 150);
    await trial.engine.close();
  }
});

test('reads match a model when the LSM tree always answers asynchronously', async () => {
  const tree = new AsyncTree(await TablesTree.open({ disk: new MemoryDisk(), path: '/tree', ports }));
  const trial = new EngineTrial(createEngine(tree), 3);
  await runTrial(trial, 120);
  await trial.engine.close();
});

test("reads match a model however much of a log entry's data was prefetched", async () => {
  for (const [seed, maxLoadedBytes] of [
    [4, 1],
    [5, 20_000],
    [6, undefined],
  ] as const) {
    const tree = new ColdTree(await TablesTree.open({ disk: new MemoryDisk(), path: '/tree', ports }));
    const trial = new EngineTrial(createEngine(tree, maxLoadedBytes), seed);
    await runTrial(trial, 100);
    assert.ok(tree.blockingReads > 100, `${tree.blockingReads} reads of what was left out`);
    await trial.engine.close();
  }
});

test('does not reuse a prefetched record when its key buffer now holds another key', async () => {
  const engine = createEngine(await TablesTree.open({ disk: new MemoryDisk(), path: '/tree', ports }));
  const flushed = plainRecord('\u0001flushed', 1, new Uint8Array(10).fill(7));
  putRecord(engine, flushed);
  await engine.checkpoint(1, 1, () => new Uint8Array(0));
  const key = new Uint8Array(flushed.key);
  engine.checkReadable({ keys: [key], ranges: [] });
  assert.is(formatRecord(engine.latest(key)), formatRecord(flushed));
  // Simulate a write that never happened, and reuse its key buffer for the next one.
  key[1] = 0x41;
  engine.checkReadable({ keys: [key], ranges: [] });
  assert.is(engine.latest(key), undefined);
  key.set(flushed.key);
  engine.checkReadable({ keys: [key], ranges: [] });
  putRecord(engine, plainRecord('\u0001flushed', 2, new Uint8Array(3)));
  assert.is(engine.latest(key)?.modRevision, 2, 'what is newer comes first');
  engine.afterEntry(2, 1, () => new Uint8Array(0));
  await engine.close();
});

test('keeps a key readable by a log entry when its memtable is flushed during the apply', async () => {
  const tree = new AsyncTree(await TablesTree.open({ disk: new MemoryDisk(), path: '/tree', ports }));
  const engine = createEngine(tree);
  let open = (): void => {};
  tree.gate = new Promise((resolve) => {
    open = resolve;
  });
  const record = plainRecord('\u0001a', 1, new Uint8Array(10));
  putRecord(engine, record);
  const checkpoint = engine.checkpoint(1, 1, () => new Uint8Array(0));
  assert.is(engine.stats().frozenMemtables, 1);
  // The key is now in a frozen memtable, so the engine does not read the tree.
  assert.is(engine.load({ keys: [record.key], ranges: [] }), undefined);
  open();
  await checkpoint;
  assert.is(engine.stats().frozenMemtables, 0);
  assert.is(
    formatRecord(engine.latest(record.key)),
    formatRecord(record),
    'the memtable stays until the entry is applied',
  );
  engine.afterEntry(2, 1, () => new Uint8Array(0));
  assert.throws(() => engine.latest(record.key), /not prefetched/);
  assert.is(tree.gets, 0);
  await engine.load({ keys: [record.key], ranges: [] });
  assert.is(tree.gets, 1);
  assert.is(formatRecord(engine.latest(record.key)), formatRecord(record));
  await engine.close();
});

test('skips the lookup when the LSM tree cannot contain the key', async () => {
  const tree = new AsyncTree(await TablesTree.open({ disk: new MemoryDisk(), path: '/tree', ports }));
  const engine = createEngine(tree);
  const key = Buffer.from('\u0001new');
  assert.is(engine.load({ keys: [key], ranges: [] }), undefined);
  assert.is(engine.latest(key), undefined);
  assert.is(tree.gets, 0);
  await engine.close();
});

test('throws instead of reporting a key as absent when the key was not prefetched', async () => {
  const tree = new AsyncTree(await TablesTree.open({ disk: new MemoryDisk(), path: '/tree', ports }));
  const engine = createEngine(tree);
  const [start, end] = [Uint8Array.of(1), Uint8Array.of(2)];
  assert.throws(() => engine.latest(start), /not prefetched/);
  assert.throws(() => engine.at(start, 5), /not prefetched/);
  const shape = { reverse: false, keysOnly: false, limit: 1 };
  const page = { start, end, revision: LATEST_REVISION, maxBytes: 1, ...shape };
  assert.throws(() => engine.page(page), /not prefetched/);
  await engine.load({ keys: [], ranges: [{ start, end, revision: 0, ...shape }] });
  assert.equal(engine.page(page), { records: [], more: false, owned: true });
  assert.is(engine.latest(start), undefined, 'a key of a loaded range is known');
  assert.throws(() => engine.page({ ...page, end: undefined }), /not prefetched/);
  await engine.close();
});

test('keeps all data when the storage engine is reopened after a checkpoint', async () => {
  const disk = new MemoryDisk();
  const open = async (): Promise<StorageEngine> =>
    createEngine(await TablesTree.open({ disk, path: '/tree', ports }));
  const engine = await open();
  const trial = new EngineTrial(engine, 4);
  for (let i = 0; i < 60; i++) await trial.applyRandomEntry();
  await engine.checkpoint(trial.index, 1, () => Uint8Array.of(9));
  assert.equal(engine.durable, { index: trial.index, term: 1, state: Uint8Array.of(9) });
  await engine.checkpoint(trial.index, 1, () => assert.unreachable('nothing new to capture') as never);
  // An entry without writes also advances the durable index.
  await engine.checkpoint(trial.index + 1, 2, () => Uint8Array.of(8));
  assert.is(engine.durable?.index, trial.index + 1);
  await engine.close();
  await engine.close();
  const again = await open();
  assert.is(again.durable?.index, trial.index + 1);
  const all: ScanRequest = {
    ...randomScan(() => 0.99, 1, 1),
    start: new Uint8Array(0),
    end: undefined,
    revision: LATEST_REVISION,
  };
  const page = await again.scan({
    ...all,
    keysOnly: false,
    limit: 100_000,
    maxBytes: LATEST_REVISION,
    reverse: false,
  });
  const expected = trial.model.scan({
    ...all,
    keysOnly: false,
    limit: 100_000,
    maxBytes: LATEST_REVISION,
    reverse: false,
  });
  assert.equal(formatRecords(page.records), formatRecords(expected.records));
  await again.close();
});

test('flushes a memtable with the compaction revision from the time it was frozen', async () => {
  const tree = new AsyncTree(await TablesTree.open({ disk: new MemoryDisk(), path: '/tree', ports }));
  const engine = createEngine(tree);
  let open = (): void => {};
  tree.gate = new Promise((resolve) => {
    open = resolve;
  });
  for (let revision = 1; revision <= 10; revision++)
    putRecord(engine, plainRecord('\u0001a', revision, new Uint8Array(1)));
  engine.compact(4);
  const first = engine.checkpoint(1, 1, () => new Uint8Array(0));
  engine.compact(9);
  open();
  await first;
  const snapshot = await engine.snapshot();
  const revisions = (await snapshot.next(1_000_000)).map((record) => record.modRevision);
  assert.equal(
    revisions,
    [10, 9, 8, 7, 6, 5, 4, 3],
    'replaying the log from here may still read at revision 4',
  );
  snapshot.release();
  await engine.checkpoint(2, 1, () => new Uint8Array(0));
  const later = await engine.snapshot();
  assert.equal(
    (await later.next(1_000_000)).map((record) => record.modRevision),
    [10, 9, 8],
    'what the compacted revision itself superseded is kept',
  );
  later.release();
  await engine.close();
});

test('replaces the memtables and the LSM tree when a snapshot is installed', async () => {
  for (const late of [false, true]) {
    const memory = await TablesTree.open({ disk: new MemoryDisk(), path: '/tree', ports });
    const engine = createEngine(late ? new AsyncTree(memory) : memory);
    const trial = new EngineTrial(engine, 6);
    for (let i = 0; i < 80; i++) await trial.applyRandomEntry();
    const other = [
      plainRecord('\u0001x', 5_000, new Uint8Array(3)),
      plainRecord('\u0001y', 5_001, new Uint8Array(4)),
    ];
    const applied = { index: 10_000, term: 9, state: Uint8Array.of(1) };
    await engine.install(
      applied,
      (async function* () {
        yield other;
      })(),
    );
    assert.equal(engine.durable, applied);
    const page = await engine.scan({
      start: new Uint8Array(0),
      end: undefined,
      revision: LATEST_REVISION,
      reverse: false,
      limit: 10,
      maxBytes: LATEST_REVISION,
      keysOnly: false,
    });
    assert.equal(formatRecords(page.records.map(copyRecord)), formatRecords(other));
    assert.equal(engine.stats().frozenMemtables, 0);
    await engine.close();
  }
});

test.run();
