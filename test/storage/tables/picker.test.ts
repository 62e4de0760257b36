/**
 * Tests the compaction picker: each trigger in isolation, then all together in a simulation that must
 * terminate.
 */
import * as fc from 'fast-check';
import * as assert from 'uvu/assert';
import {
  type Compaction,
  garbageShare,
  lastLevelFor,
  levelScores,
  levelTargets,
  type Merge,
  pendingCompactionBytes,
  pickCompaction,
  pickGarbage,
} from '../../../src/storage/tables/compaction/compaction_picker.ts';
import {
  bytesOfTables,
  LEVEL_COUNT,
  Levels,
  type PlacedTable,
} from '../../../src/storage/tables/format/levels.ts';
import { seeded } from '../../support/seeded.ts';
import { test } from '../../support/suite.ts';
import { type Cell, OPTIONS, SimulatedStore } from './paper_store.ts';
import { placedTable, tableInfo } from './placed_tables.ts';

function levelsOf(lists: PlacedTable[][], flushSequence = 100): Levels {
  return Levels.of(
    Array.from({ length: LEVEL_COUNT }, (_, level) => lists[level] ?? []),
    flushSequence,
  );
}

function pick(levels: Levels, compactRevision = 0, damaged?: ReadonlySet<number>): Compaction | undefined {
  return pickCompaction(levels, compactRevision, OPTIONS, damaged);
}

function expectMerge(compaction: Compaction | undefined): Merge {
  assert.is(compaction?.kind, 'merge');
  if (compaction?.kind !== 'merge') throw new Error('not a merge');
  return compaction;
}

/** Returns disjoint tables with the key ranges `000a-000b`, `001a-001b` and so on. */
function disjointTables(count: number, from = 0, bytes = 1_000): PlacedTable[] {
  const name = (at: number): string => String(at).padStart(3, '0');
  return Array.from({ length: count }, (_, i) =>
    placedTable(`${name(from + i)}a`, `${name(from + i)}b`, { fileBytes: bytes }),
  );
}

test('picks no compaction when all levels are within their targets', () => {
  assert.is(pick(Levels.empty), undefined);
  const three = [3, 2, 1].map((flushSequence) => placedTable('a', 'z', { flushSequence }));
  assert.is(pick(levelsOf([three, [placedTable('a', 'z')]])), undefined);
});

test('waits for six runs when level 1 is large', () => {
  const runs = [6, 5, 4, 3, 2, 1].map((flushSequence) => placedTable('a', 'z', { flushSequence }));
  const options = { ...OPTIONS, levelBaseBytes: 50e6 };
  const isDue = (count: number, fileBytes: number): boolean =>
    pickCompaction(levelsOf([runs.slice(-count), [placedTable('a', 'z', { fileBytes })]]), 0, options) !==
    undefined;
  assert.equal([isDue(4, 60e6), isDue(5, 100e6), isDue(6, 100e6)], [true, false, true]);
});

test('compacts overlapping level 0 tables with the level below when level 0 has four runs', () => {
  const runs = [4, 3, 2, 1].map((flushSequence) => placedTable('c', 'p', { flushSequence }));
  const below = [placedTable('a', 'b'), placedTable('d', 'e'), placedTable('p', 'q'), placedTable('r', 's')];
  const deeper = [placedTable('a', 'm'), placedTable('o', 'z')];
  const merge = expectMerge(pick(levelsOf([runs, below, deeper])));
  assert.is(merge.reason, 'runs');
  assert.is(merge.level, 1);
  assert.equal(merge.inputs, [...runs.map((table) => [table]), [below[1], below[2]]]);
  assert.equal(
    merge.below.map((span) => span.smallestKey),
    deeper.map((table) => table.info.smallestKey),
    'tombstones stay above what lies deeper',
  );
});

test('treats one flush as one sorted run and compacts transitively overlapping tables together', () => {
  const wide = [placedTable('a', 'd', { flushSequence: 4 }), placedTable('f', 'k', { flushSequence: 4 })];
  const bridge = placedTable('c', 'g', { flushSequence: 3 });
  const low = placedTable('j', 'n', { flushSequence: 2 });
  const apart = placedTable('x', 'z', { flushSequence: 1, tombstoneCount: 80 });
  const under = [placedTable('m', 'p'), placedTable('w', 'y')];
  const merge = expectMerge(pick(levelsOf([[...wide, bridge, low, apart], under])));
  assert.equal(merge.inputs, [wide, [bridge], [low], [under[0]!]]);
});

test('never rewrites tables when keys are loaded in order', () => {
  let levels = Levels.empty;
  let moves = 0;
  for (let i = 0; i < 400; i++) {
    const name = String(i).padStart(4, '0');
    levels = levels.withFlush([tableInfo(`${name}a`, `${name}b`)], 0);
    for (let next = pick(levels); next !== undefined; next = pick(levels)) {
      assert.is(next.kind, 'move');
      if (next.kind !== 'move') return;
      levels = levels.withChange({ removed: next.tables, added: next.tables, level: next.level });
      moves++;
    }
  }
  assert.ok(moves > 50);
  assert.ok(levels.runCount() < 4);
  assert.ok(levels.deepest() >= 3, 'it went down');
  assert.is(levels.all().length, 400);
  for (const score of levelScores(levels, OPTIONS)) assert.ok(score <= 1);
});

test('splits a table instead of moving it when it overlaps too much data two levels down', () => {
  const sparse = [4, 3, 2, 1].map((flushSequence) =>
    placedTable(
      flushSequence === 4 ? '000' : `9${flushSequence}`,
      flushSequence === 4 ? '040' : `9${flushSequence}z`,
      { flushSequence },
    ),
  );
  const level2 = disjointTables(40);
  const first = pick(levelsOf([sparse, [], level2]));
  assert.is(first?.kind, 'move');
  assert.equal(first?.kind === 'move' && first.tables.includes(sparse[0]!), false);
  const all = [4, 3, 2, 1].map((flushSequence) => placedTable('000', '040', { flushSequence }));
  const merge = expectMerge(pick(levelsOf([all, [], level2])));
  assert.is(merge.tableSizeBytes, 1_000, '4 tables over 40: 10 each is fine');
  const small = all.map((table) => ({ ...table, info: { ...table.info, fileBytes: 250 } }));
  assert.is(expectMerge(pick(levelsOf([small, [], level2]))).tableSizeBytes, 250);
});

test('compacts the table with the least overlap per byte when a level exceeds its target', () => {
  const level1 = disjointTables(30);
  const level2 = [
    placedTable('000a', '005c'),
    placedTable('006a', '009z', { fileBytes: 300 }),
    placedTable('010', '100', { fileBytes: 20_000 }),
  ];
  const levels = levelsOf([[], level1, level2]);
  assert.ok(levelScores(levels, OPTIONS)[1]! > 1);
  const merge = expectMerge(pick(levels));
  assert.is(merge.reason, 'size');
  assert.is(merge.level, 2);
  assert.equal(merge.inputs[1], [level2[1]]);
  assert.equal(merge.inputs[0], level1.slice(6, 10), 'others over the same tables come along for nothing');
  const gap = levelsOf([[], level1, [level2[0]!, level2[2]!]]);
  const move = pick(gap);
  assert.is(move?.kind, 'move');
  assert.equal(move?.kind === 'move' && move.tables, level1.slice(6, 10));
});

test('derives level size targets from the data size, with equal growth between levels', () => {
  assert.is(lastLevelFor(16_000, OPTIONS), 1);
  assert.is(lastLevelFor(16_001, OPTIONS), 2);
  assert.is(lastLevelFor(Number.MAX_SAFE_INTEGER, OPTIONS), 6);
  const one = levelTargets(levelsOf([[], disjointTables(10)]), OPTIONS);
  assert.is(one[1], Number.POSITIVE_INFINITY);
  const two = levelTargets(levelsOf([[], disjointTables(6), disjointTables(30)]), OPTIONS);
  assert.is(Math.round(two[1]!), 12_000, '36 KB over a base of 4 KB: three times the base, twice');
  assert.is(two[2], Number.POSITIVE_INFINITY);
  const shrunk = levelTargets(levelsOf([[], disjointTables(1), [], disjointTables(1)]), OPTIONS);
  assert.is(shrunk[1], 4_000, 'never below the base');
});

test('measures the compaction backlog in bytes to rewrite', () => {
  assert.is(pendingCompactionBytes(Levels.empty, OPTIONS), 0);
  assert.is(pendingCompactionBytes(levelsOf([[], disjointTables(10)]), OPTIONS), 0);
  const runs = [4, 3, 2, 1].map((flushSequence) => placedTable('a', 'z', { flushSequence }));
  assert.is(pendingCompactionBytes(levelsOf([runs, [placedTable('a', 'z')]]), OPTIONS), 5_000);
  const over = pendingCompactionBytes(levelsOf([[], disjointTables(30), disjointTables(30)]), OPTIONS);
  assert.ok(over > 10_000 && over < 60_000, String(over));
});

test('estimates the garbage in a table from the revisions compacted since it was written', () => {
  const facts = { recordCount: 100, keyCount: 20, smallestRevision: 1, largestRevision: 1_000 };
  const table = placedTable('a', 'b', facts);
  assert.is(garbageShare(table, 0, true), 0);
  assert.is(garbageShare(table, 1_000, true), 0.8);
  assert.is(garbageShare(table, 500, true), 0.4);
  const cleaned = placedTable('a', 'b', { ...facts, cleanedRevision: 500 });
  assert.is(garbageShare(cleaned, 500, true), 0);
  assert.is(garbageShare(cleaned, 750, true), 0.4);
  assert.is(garbageShare(placedTable('a', 'b', { ...facts, cleanedRevision: 1_000 }), 5_000, true), 0);
  const dead = placedTable('a', 'b', { tombstoneCount: 50, cleanedRevision: 500 });
  assert.is(garbageShare(dead, 500, true), 0, 'at the bottom the tombstones up to there went');
  assert.is(garbageShare(dead, 500, false), 0.25, 'above others they are carried down');
  assert.is(garbageShare(dead, 1_000, true), 0.5);
});

test('rewrites a table of superseded versions in place when no table lies below it', () => {
  const stale = placedTable('c', 'd', { keyCount: 10 });
  const levels = levelsOf([[], [placedTable('a', 'b'), stale, placedTable('e', 'f')]]);
  assert.is(pick(levels), undefined, 'nothing may go yet');
  const merge = expectMerge(pick(levels, 1_000));
  assert.is(merge.reason, 'garbage');
  assert.is(merge.level, 1);
  assert.equal(merge.inputs, [[stale]]);
  assert.is(pick(levels, 1_000, new Set([stale.info.fileNumber])), undefined);
});

test('compacts tombstones into the level below when that frees enough space', () => {
  const tombs = placedTable('c', 'd', { tombstoneCount: 100, fileBytes: 100 });
  const large = placedTable('c', 'd', { fileBytes: 1_000 });
  const merge = expectMerge(pick(levelsOf([[], [tombs], [large]]), 1_000));
  assert.equal(merge.inputs, [[tombs], [large]]);
  assert.is(merge.level, 2);
  const vast = placedTable('a', 'z', { fileBytes: 100_000, recordCount: 10_000, keyCount: 10_000 });
  const few = placedTable('c', 'd', { tombstoneCount: 5, recordCount: 5, keyCount: 5, fileBytes: 100 });
  const wide = { ...OPTIONS, growth: 100 };
  assert.is(
    pickCompaction(levelsOf([[], [few], [vast]]), 1_000, wide),
    undefined,
    'five keys are not worth 100 KB',
  );
  const fromLevel0 = expectMerge(
    pick(levelsOf([[placedTable('c', 'd', { tombstoneCount: 100 })], [large]]), 1_000),
  );
  assert.is(fromLevel0.reason, 'garbage');
  assert.is(fromLevel0.level, 1);
});

test('merges many small adjacent tables into one', () => {
  const small = disjointTables(9, 0, 100);
  const merge = expectMerge(pick(levelsOf([[], [...small, ...disjointTables(2, 20)]])));
  assert.is(merge.reason, 'fragments');
  assert.equal(merge.inputs, [small]);
  assert.is(merge.level, 1);
  assert.is(pick(levelsOf([[], disjointTables(7, 0, 100)])), undefined);
  assert.is(pick(levelsOf([[], small]), 0, new Set([small[4]!.info.fileNumber])), undefined);
});

test('picks no compaction that needs a corrupt table', () => {
  const runs = [4, 3, 2, 1].map((flushSequence) => placedTable('c', 'p', { flushSequence }));
  const apart = placedTable('x', 'z', { flushSequence: 1 });
  const below = [placedTable('d', 'e'), placedTable('y', 'zz')];
  const levels = levelsOf([[...runs, apart], below]);
  const merge = expectMerge(pick(levels, 0, new Set([below[0]!.info.fileNumber])));
  assert.equal(merge.inputs, [[apart], [below[1]]]);
  assert.is(pick(levels, 0, new Set([runs[2]!.info.fileNumber, below[1]!.info.fileNumber])), undefined);
  const level1 = disjointTables(30);
  const all = new Set(level1.slice(0, 29).map((table) => table.info.fileNumber));
  const only = pick(levelsOf([[], level1, [placedTable('000', '999')]]), 0, all);
  assert.equal(expectMerge(only).inputs[0], [level1[29]]);
});

test('compaction of a simulated LSM tree preserves reads, terminates and drops garbage', async () => {
  await fc.assert(
    fc.property(fc.integer(), fc.integer({ min: 50, max: 3_000 }), (seed, keys) => {
      const random = seeded(seed);
      const store = new SimulatedStore();
      const model = new Map<number, number>();
      for (let flush = 0; flush < 60; flush++) {
        store.flushRandom(random, keys, model);
        store.compactUntilIdle();
        if (flush % 10 === 9) assert.equal([...store.visible()].sort(), [...model].sort());
      }
      store.compactRevision = store.revision;
      store.compactUntilIdle();
      assert.equal([...store.visible()].sort(), [...model].sort());
      const records = store.levels.all().reduce((sum, table) => sum + table.info.recordCount, 0);
      // Allow for obsolete records shadowed by three level 0 flushes and by the levels above the last.
      assert.ok(records <= 2.5 * model.size + 400, `${records} records for ${model.size} keys`);
      for (const score of levelScores(store.levels, OPTIONS)) assert.ok(score <= 1);
    }),
    { numRuns: 12 },
  );
});

test('keeps write amplification near the expected value under random overwrites', () => {
  const random = seeded(5);
  const store = new SimulatedStore();
  let flushed = 0;
  for (let flush = 0; flush < 300; flush++) {
    const cells: Cell[] = [];
    for (let i = 0; i < 100; i++)
      cells.push({ key: Math.floor(random() * 1_500), revision: ++store.revision, dead: false });
    store.flush(cells);
    flushed += 1_000;
    store.compactRevision = store.revision;
    store.compactUntilIdle();
  }
  const amplification = (flushed + store.written) / flushed;
  assert.ok(amplification < 8, `15 KB of data over a base of 4 KB: two levels, m = 2.4; ${amplification}`);
  const bytes = bytesOfTables(store.levels.all());
  assert.ok(bytes < 15_000 * 1.7, `${bytes} B for 15000 B that are live`);
});

test('leaves almost no table data when all keys are deleted', () => {
  const store = new SimulatedStore();
  for (let flush = 0; flush < 40; flush++) {
    store.flush(
      Array.from({ length: 100 }, (_, i) => ({
        key: flush * 100 + i,
        revision: ++store.revision,
        dead: false,
      })),
    );
    store.compactUntilIdle();
  }
  for (let flush = 0; flush < 8; flush++) {
    store.flush(
      Array.from({ length: 500 }, (_, i) => ({
        key: flush * 500 + i,
        revision: ++store.revision,
        dead: true,
      })),
    );
    store.compactUntilIdle();
  }
  store.compactRevision = store.revision;
  store.compactUntilIdle();
  assert.is(store.visible().size, 0);
  assert.is(bytesOfTables(store.levels.all()), 0);
});

/** Returns flushes of 100 revisions each over the same ten keys, newest first. */
function hotFlushes(count: number, more = {}): PlacedTable[] {
  return Array.from({ length: count }, (_, i) =>
    placedTable('a', 'z', {
      flushSequence: i + 1,
      recordCount: 100,
      keyCount: 10,
      smallestRevision: 100 * i + 1,
      largestRevision: 100 * i + 100,
      ...more,
    }),
  ).reverse();
}

test('merges only the flushes whose history has expired when a few keys are overwritten often', () => {
  for (const count of [3, 4]) {
    const flushes = hotFlushes(count);
    assert.equal(expectMerge(pick(levelsOf([flushes]), 150)).inputs, [[flushes.at(-1)]]);
  }
  assert.is(pick(levelsOf([hotFlushes(2)]), 90), undefined, 'the rest of the first flush expires soon');
});

test('compacts unexpired history when waiting would hold disk space or let level 0 grow', () => {
  const runsOf = (compaction: Compaction | undefined): number => expectMerge(compaction).inputs.length;
  assert.is(runsOf(pick(levelsOf([hotFlushes(2)]), 150)), 2, 'no newer flush exists');
  assert.is(runsOf(pick(levelsOf([hotFlushes(2, { tombstoneCount: 1 })]), 90)), 2, 'a tombstone');
  assert.is(
    runsOf(pickGarbage(levelsOf([hotFlushes(2)]), 90, OPTIONS)),
    2,
    'another merge has found no room',
  );
  assert.is(runsOf(pick(levelsOf([hotFlushes(4)]), 90)), 4, 'nothing has expired');
  assert.is(runsOf(pick(levelsOf([hotFlushes(4, { keyCount: 90 })]), 150)), 4, 'little garbage');
});

test('compacts expired tombstones even when another table of their flush holds live history', () => {
  const revisions = (smallestRevision: number, largestRevision: number) => ({
    smallestRevision,
    largestRevision,
  });
  const deleted = placedTable('a', 'm', { fileBytes: 9_000, ...revisions(1, 100) });
  const level0 = [
    placedTable('a', 'z', { flushSequence: 3, ...revisions(301, 400) }),
    placedTable('a', 'm', { flushSequence: 2, tombstoneCount: 100, ...revisions(101, 200) }),
    placedTable('n', 'z', { flushSequence: 2, ...revisions(201, 300) }),
  ];
  assert.equal(expectMerge(pick(levelsOf([level0, [deleted]]), 250)).inputs.at(-1), [deleted]);
});

test.run();
