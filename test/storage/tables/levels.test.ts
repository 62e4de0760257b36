/** Tests `Levels`, an immutable value that rejects invalid table layouts. */
import * as fc from 'fast-check';
import * as assert from 'uvu/assert';
import { compareKeys } from '../../../src/foundation/record.ts';
import {
  bytesOfTables,
  LEVEL_COUNT,
  Levels,
  LevelsError,
  overlaps,
  type PlacedTable,
  spanOf,
} from '../../../src/storage/tables/format/levels.ts';
import { bytes } from '../../support/bytes.ts';
import { test } from '../../support/suite.ts';
import { placedTable, tableInfo } from './placed_tables.ts';

function levelsOf(lists: PlacedTable[][], flushSequence = 9): Levels {
  return Levels.of(
    Array.from({ length: LEVEL_COUNT }, (_, level) => lists[level] ?? []),
    flushSequence,
  );
}

const span = (smallest: string, largest: string) => ({
  smallestKey: bytes(smallest),
  largestKey: bytes(largest),
});

test('adds flushed tables to level 0, newest first, and counts each flush as a sorted run', () => {
  const first = tableInfo('a', 'm');
  const second = [tableInfo('b', 'c'), tableInfo('d', 'z')];
  const levels = Levels.empty.withFlush([first], 0).withFlush(second, 7).withFlush([], 8);
  assert.equal(levels.fileNumbers()[0], [second[0]!.fileNumber, second[1]!.fileNumber, first.fileNumber]);
  assert.is(levels.flushSequence, 3);
  assert.is(levels.runCount(), 2);
  assert.equal(
    levels.runs().map((run) => run.map((table) => table.info)),
    [second, [first]],
  );
  assert.equal(
    levels.level(0).map((table) => table.cleanedRevision),
    [7, 7, 0],
  );
  assert.is(Levels.empty.all().length, 0, 'the value before has not changed');
});

test('removes tables from any level and inserts new ones in order when an edit is applied', () => {
  const upper = placedTable('c', 'e');
  const left = placedTable('a', 'b');
  const right = placedTable('f', 'g');
  const levels = levelsOf([[], [upper], [left, right]]);
  const merged = placedTable('c', 'd');
  const after = levels.withChange({ removed: [upper], added: [merged], level: 2 });
  assert.equal(after.level(2), [left, merged, right]);
  assert.is(after.level(1).length, 0);
  assert.is(after.deepest(), 2);
  assert.equal(levels.level(1), [upper]);
  assert.throws(() => after.withChange({ removed: [upper], added: [], level: 1 }), /not in the LSM tree/);
  const moved = levels.withChange({ removed: [left], added: [left], level: 3 });
  assert.equal(moved.level(3), [left]);
});

test('rejects an edit that breaks an invariant of the LSM levels', () => {
  const table = placedTable('a', 'c');
  const wrong: [PlacedTable[][], RegExp][] = [
    [[[], [placedTable('a', 'c'), placedTable('c', 'd')]], /overlap/],
    [[[], [placedTable('d', 'e'), placedTable('a', 'b')]], /overlap/],
    [[[placedTable('a', 'c', { flushSequence: 2 }), placedTable('b', 'd', { flushSequence: 2 })]], /overlap/],
    [
      [[placedTable('a', 'c', { flushSequence: 2 }), placedTable('b', 'd', { flushSequence: 3 })]],
      /newest first/,
    ],
    [[[], [placedTable('b', 'a')]], /greater than its largest key/],
    [[[table], [table]], /twice/],
    [[[placedTable('a', 'b', { flushSequence: 10 })]], /flush sequence number 10/],
    [[[], [placedTable('a', 'b', { flushSequence: 0 })]], /flush sequence number 0/],
  ];
  for (const [lists, message] of wrong) {
    assert.throws(
      () => levelsOf(lists),
      (error: unknown) => error instanceof LevelsError && message.test(error.message),
      String(message),
    );
  }
  assert.throws(() => Levels.of([[]], 1), /1 levels/);
});

test('includes both end keys when finding overlapping tables', () => {
  const levels = levelsOf([
    [placedTable('a', 'z', { flushSequence: 2 }), placedTable('k', 'k')],
    [placedTable('b', 'd'), placedTable('f', 'h'), placedTable('k', 'm')],
  ]);
  const found = (level: number, from: string, to: string): string[] =>
    levels.overlapping(level, span(from, to)).map(({ info }) => Buffer.from(info.smallestKey).toString());
  assert.equal(found(1, 'd', 'f'), ['b', 'f']);
  assert.equal(found(1, 'e', 'e'), []);
  assert.equal(found(1, 'a', 'zz'), ['b', 'f', 'k']);
  assert.equal(found(1, 'n', 'z'), []);
  assert.equal(found(0, 'k', 'k'), ['a', 'k']);
  assert.ok(levels.overlapsDeeperLevel(0, span('h', 'i')));
  assert.not(levels.overlapsDeeperLevel(0, span('i', 'j')));
  assert.not(levels.overlapsDeeperLevel(1, span('a', 'z')));
  assert.is(bytesOfTables(levels.all()), 5000);
  const hull = spanOf(levels.level(1));
  assert.equal([hull.smallestKey, hull.largestKey], [bytes('b'), bytes('m')]);
});

test('finds the same overlapping tables by binary search as by a linear scan', async () => {
  const number = fc.integer({ min: 0, max: 200 });
  await fc.assert(
    fc.property(fc.uniqueArray(number, { minLength: 2, maxLength: 40 }), number, number, (cuts, a, b) => {
      const name = (at: number): string => String(at).padStart(4, '0');
      const sortedCuts = [...cuts].sort((x, y) => x - y);
      const tables: PlacedTable[] = [];
      for (let i = 0; i + 1 < sortedCuts.length; i += 2)
        tables.push(placedTable(name(sortedCuts[i]!), name(sortedCuts[i + 1]!)));
      const levels = levelsOf([[], tables]);
      const wanted = span(name(Math.min(a, b)), name(Math.max(a, b)));
      const expected = tables.filter(({ info }) => overlaps(info, wanted));
      assert.equal(levels.overlapping(1, wanted), expected);
      assert.is(levels.overlapsDeeperLevel(0, wanted), expected.length > 0);
      for (const table of expected) assert.ok(compareKeys(table.info.smallestKey, wanted.largestKey) <= 0);
    }),
    { numRuns: 300 },
  );
});

test.run();
