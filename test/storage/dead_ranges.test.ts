/** Tests that scans jump over deleted keys, at a cost that does not grow, and never miss a live key. */
import * as assert from 'uvu/assert';
import { realPorts } from '../../src/foundation/real_ports.ts';
import type { ScanPage, ScanRequest, StoredRecord } from '../../src/foundation/record.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { DeadRanges } from '../../src/storage/engine/dead_ranges.ts';
import { StorageEngine } from '../../src/storage/engine/engine.ts';
import { MemtablePool } from '../../src/storage/memtable/memtable.ts';
import { TablesTree } from '../../src/storage/tables/tables_tree.ts';
import type { Tree } from '../../src/storage/tree.ts';
import { bytes, text } from '../support/bytes.ts';
import { seeded } from '../support/seeded.ts';
import { test } from '../support/suite.ts';
import { AsyncTree } from './async_tree.ts';
import { plainRecord, tombstone } from './record_model.ts';

const ports = realPorts();
const VALUE = new Uint8Array(4);
const keyOf = (i: number): Uint8Array => bytes(`q/${String(i).padStart(6, '0')}`);
const numbersOf = ({ records }: ScanPage): number[] => records.map(({ key }) => Number(text(key)!.slice(2)));
const openTables = (): Promise<Tree> => TablesTree.open({ disk: new MemoryDisk(), path: '/tree', ports });

/** An engine with numbered keys. It counts the records that scans ask the tree for. */
class Lab {
  readonly tree: Tree;
  engine: StorageEngine;
  revision = 0;
  askedRecords = 0;

  constructor(tree: Tree) {
    this.tree = tree;
    const scan = tree.scan.bind(tree);
    tree.scan = (request) => {
      this.askedRecords += request.limit;
      return scan(request);
    };
    this.engine = this.newEngine();
  }

  newEngine(): StorageEngine {
    const config = { memtableSizeBytes: 4 * 1024 * 1024, maxFrozenMemtables: 2 };
    return new StorageEngine({
      config,
      tree: this.tree,
      ports,
      pool: new MemtablePool({ sizeBytes: config.memtableSizeBytes }, 3),
    });
  }

  put(i: number): void {
    this.#write(plainRecord(keyOf(i), ++this.revision, VALUE));
  }

  delete(i: number): void {
    this.#write(tombstone(keyOf(i), ++this.revision));
  }

  /** Puts and deletes the keys from `from` up to `to`. */
  bury(from: number, to: number): void {
    for (let i = from; i < to; i++) {
      this.put(i);
      this.delete(i);
    }
  }

  #write({ key, value, modRevision, createRevision, version, flags }: StoredRecord): void {
    this.engine.put(key, value, modRevision, createRevision, version, 0, flags, 0n, 0);
  }

  flush(): Promise<void> {
    return this.engine.checkpoint(this.revision, 1, () => VALUE);
  }

  async scan(options: Partial<ScanRequest> = {}): Promise<number[]> {
    const { revision } = this;
    const all = { start: bytes('q/'), end: bytes('q0'), limit: 1, maxBytes: 1 << 20 };
    return numbersOf(
      await this.engine.scan({ ...all, revision, reverse: false, keysOnly: false, ...options }),
    );
  }

  /** Returns the number of records that a scan asks for. */
  async cost(options: Partial<ScanRequest> = {}): Promise<number> {
    const before = this.askedRecords;
    await this.scan(options);
    return this.askedRecords - before;
  }
}

async function withLab(tree: Tree, use: (lab: Lab) => Promise<void>): Promise<void> {
  const lab = new Lab(tree);
  try {
    await use(lab);
  } finally {
    await lab.engine.close();
  }
}

for (const reverse of [false, true])
  for (const length of [0, 5])
    test(`finds the last job of a queue of ${length} as cheaply as an early one${reverse ? ', in reverse' : ''}`, async () =>
      withLab(await openTables(), async (lab) => {
        const jobs = 1_500;
        const at = (job: number): number => (reverse ? jobs + length - job : job);
        for (let job = 0; job < length; job++) lab.put(at(job));
        const costs: number[] = [];
        for (let job = 0; job < jobs; job++) {
          lab.put(at(job + length));
          const before = lab.askedRecords;
          assert.equal(await lab.scan({ reverse }), [at(job)]);
          costs.push(lab.askedRecords - before);
          lab.delete(at(job));
          if (job % 500 === 250) await lab.flush();
        }
        assert.ok(Math.max(...costs.slice(50)) <= 8, `${Math.max(...costs.slice(50))} records`);
      }));

test('finds a key put among deleted keys and still skips the tombstones on both sides', async () =>
  withLab(await openTables(), async (lab) => {
    lab.bury(0, 2_000);
    assert.ok((await lab.cost()) > 2_000);
    lab.put(1_000);
    assert.equal(await lab.scan({ limit: 5 }), [1_000]);
    assert.equal(await lab.scan({ limit: 5, reverse: true }), [1_000]);
    assert.ok((await lab.cost({ limit: 5 })) < 30);
  }));

test('returns since-deleted keys when scanning an old revision, and hides no newer key', async () =>
  withLab(await openTables(), async (lab) => {
    lab.bury(0, 100);
    const allDeleted = lab.revision;
    lab.put(50);
    const withKey = lab.revision;
    assert.equal(await lab.scan({ revision: allDeleted }), []);
    assert.equal(await lab.scan(), [50]);
    lab.delete(50);
    assert.equal(await lab.scan(), []);
    assert.equal(await lab.scan({ revision: withKey }), [50]);
  }));

test('caches deleted key ranges after a restart only once the newest revision is known', async () =>
  withLab(await openTables(), async (lab) => {
    lab.bury(0, 100);
    const allDeleted = lab.revision;
    lab.put(50);
    await lab.flush();
    lab.engine = lab.newEngine();
    assert.equal(await lab.scan({ revision: allDeleted }), []);
    assert.equal(await lab.scan(), [50]);
    lab.engine.restoredAt(lab.revision, 0);
    assert.ok((await lab.cost()) > 100);
    assert.ok((await lab.cost()) < 10);
  }));

test('finds keys in a previously deleted range after installing a snapshot that holds them', async () =>
  withLab(await openTables(), async (lab) => {
    lab.bury(0, 100);
    assert.equal(await lab.scan(), []);
    async function* records(): AsyncGenerator<StoredRecord[]> {
      yield [plainRecord(keyOf(50), ++lab.revision, VALUE)];
    }
    await lab.engine.install({ index: 999, term: 1, state: VALUE }, records());
    assert.equal(await lab.scan(), [50]);
  }));

for (const reverse of [false, true])
  test(`finds keys that were put while any number of ${reverse ? 'reverse ' : ''}scans waited for the disk`, async () =>
    withLab(new AsyncTree(await openTables()), async (lab) => {
      lab.bury(0, 200);
      const scans = Array.from({ length: 40 }, () => lab.scan({ reverse }));
      lab.put(100);
      for (const found of await Promise.all(scans)) assert.equal(found, []);
      assert.equal(await lab.scan({ reverse }), [100]);
    }));

test('still caches a deleted key range when a put arrives while the scan waits for the disk', async () =>
  withLab(new AsyncTree(await openTables()), async (lab) => {
    lab.bury(0, 200);
    const first = lab.scan();
    lab.put(200);
    await first;
    assert.ok((await lab.cost()) < 10);
  }));

test('yields to the event loop during the first scan over many deleted keys', async () =>
  withLab(await openTables(), async (lab) => {
    lab.bury(0, 10_000);
    lab.put(10_000);
    let turns = 0;
    const count = (): void => {
      turns++;
      counter = setImmediate(count);
    };
    let counter = setImmediate(count);
    assert.equal(await lab.scan(), [10_000]);
    clearImmediate(counter);
    assert.ok(turns >= 3, `${turns} turns`);
  }));

test('bounds the cache of deleted key ranges and evicts unused ranges first', () => {
  const dead = new DeadRanges(1, 20 * 1024);
  const add = (i: number, tombstones: number): void => dead.add(keyOf(10 * i), keyOf(10 * i + 5), tombstones);
  add(0, 500);
  for (let i = 1; i < 2_000; i++) {
    add(i, 100);
    assert.ok(dead.size <= 40);
    assert.ok(dead.skip(keyOf(0), false, 1), `after ${i} ranges`);
  }
  add(5_000, 1_000);
  for (let i = 2_000; i < 4_000; i++) add(i, 100);
  assert.is(dead.skip(keyOf(50_000), false, 1), undefined);
});

for (const [name, isAsync] of [
  ['at once', false],
  ['later', true],
] as const)
  test(`random scans over deleted ranges match a model when the LSM tree answers ${name}`, async () => {
    const tables = await openTables();
    await withLab(isAsync ? new AsyncTree(tables) : tables, async (lab) => {
      const keys = 300;
      const random = seeded(isAsync ? 1 : 2);
      const below = (count: number): number => Math.floor(random() * count);
      const live = new Set<number>();
      const states = [{ revision: 0, keys: [] as number[] }];
      const checks: Promise<void>[] = [];
      for (let step = 0; step < 1_500; step++) {
        const from = below(keys);
        const isPut = random() < 0.5;
        const count = random() < (isPut ? 0.05 : 0.5) ? below(120) : 1;
        for (let i = from; i < Math.min(keys, from + count); i++) {
          if (isPut) lab.put(i);
          else lab.delete(i);
          if (isPut) live.add(i);
          else live.delete(i);
        }
        states.push({ revision: lab.revision, keys: [...live].sort((a, b) => a - b) });
        const state = states.at(random() < 0.8 ? -1 : -1 - below(Math.min(states.length, 10)))!;
        const [low, high] = random() < 0.5 ? [0, keys] : [below(keys), below(keys + 1)];
        const request = { revision: state.revision, reverse: random() < 0.5, limit: 1 + below(8) };
        const inRange = state.keys.filter((i) => i >= low && i < high);
        const expected = (request.reverse ? inRange.reverse() : inRange).slice(0, request.limit);
        const scan = lab.scan({ ...request, start: keyOf(low), end: keyOf(high) });
        checks.push(scan.then((found) => assert.equal(found, expected, `step ${step}`)));
        if (random() < 0.6) await Promise.all(checks.splice(0));
        if (step % 400 === 399) await Promise.all([...checks.splice(0), lab.flush()]);
      }
      await Promise.all(checks);
    });
  });

test.run();
