/** Tests the coverage and restore plans derived from archive object names. */
import * as assert from 'uvu/assert';
import { generationOf, segmentName, snapshotName } from '../../src/backup/archive/archive_format.ts';
import { coverageOf } from '../../src/backup/archive/coverage.ts';
import type { GenerationRecord } from '../../src/backup/archive/generation_record.ts';
import { planRestore, type RestorePoint } from '../../src/backup/archive/restore_plan.ts';
import { test } from '../support/suite.ts';
import { listingOf } from './archive_lab.ts';

/** Entry N has timestamp 100 * N and produces revision N. */
const log = (first: number, last: number, number = 1): string =>
  segmentName({
    generation: generationOf(number, '7').name,
    ...{ first, last, revision: last, fromMs: first * 100, toMs: last * 100, leaseTerm: 1 },
  });
const snapshot = (index: number, number = 1): string =>
  snapshotName({
    generation: generationOf(number, '7').name,
    ...{ index, revision: index, timeMs: index * 100, leaseTerm: 1 },
  });

const stretches = (names: readonly string[]): string[] =>
  coverageOf(listingOf(names)).stretches.map(
    ({ generation, snapshots, segments, to }) =>
      `${generation.number}: ${snapshots.map(({ index }) => index)} then ${segments.map(({ first, last }) => `${first}-${last}`)} to ${to.index}`,
  );

const plan = (names: readonly string[], moment: RestorePoint, confirmedMs = 0): string => {
  const record: GenerationRecord = {
    beganMs: 0,
    lineage: { terms: [{ term: 1, mark: 'aa', first: 1, last: 1 }] },
    end: { index: 0, revision: 0, confirmedMs },
  };
  const records = new Map([1, 2].map((number) => [generationOf(number, '7').name, [record]]));
  const found = planRestore(coverageOf(listingOf(names), { records }), moment);
  return `${found.snapshot.index} + ${found.segments.map(({ first, last }) => `${first}-${last}`)}`;
};

test('computes a restorable range from a snapshot to the first gap in the archived log', () => {
  const names = [
    log(1, 4),
    snapshot(5),
    log(5, 8),
    log(9, 12),
    snapshot(10),
    log(14, 20),
    snapshot(17),
    'other',
  ];
  assert.equal(stretches(names), ['1: 5,10 then 5-8,9-12 to 12', '1: 17 then 14-20 to 20']);
  assert.equal(
    coverageOf(listingOf(names)).gaps.map(({ after, before }) => [after.index, before.index]),
    [[12, 17]],
  );
  assert.equal(stretches([log(1, 9)]), [], 'a log without a snapshot restores nothing');
  assert.equal(stretches([snapshot(3)]), ['1: 3 then  to 3']);
});

test('uses merged log segments instead of the segments they were made from', () => {
  const names = [snapshot(0), log(1, 2), log(3, 4), log(1, 6), log(5, 6), log(7, 7)];
  assert.equal(stretches(names), ['1: 0 then 1-6,7-7 to 7']);
});

test('plans a restore from the newest snapshot before the target and only the log it needs', () => {
  const names = [snapshot(5), log(6, 8), log(9, 12), snapshot(10), log(13, 20)];
  assert.is(plan(names, {}), '10 + 9-12,13-20');
  assert.is(plan(names, { timeMs: 950 }), '5 + 6-8,9-12');
  assert.is(plan(names, { timeMs: 1_000 }), '10 + 9-12');
  assert.is(plan(names, { revision: 8 }), '5 + 6-8');
  assert.is(plan(names, { revision: 13 }), '10 + 9-12,13-20');
  assert.is(plan(names, { timeMs: 9_000 }, 9_000), '10 + 9-12,13-20', 'nothing was written since');
});

test('rejects a restore point that the backup does not cover and lists the covered ranges', () => {
  const names = [snapshot(5), log(6, 8), snapshot(12), log(13, 20)];
  for (const [moment, asked] of [
    [{ revision: 9 }, 'revision 9'],
    [{ revision: 21 }, 'revision 21'],
    [{ revision: 4 }, 'revision 4'],
  ] as const)
    assert.throws(
      () => plan(names, moment),
      `cannot restore to ${asked}; restorable ranges: 5 to 8, 12 to 20`,
    );
  assert.throws(
    () => plan(names, { timeMs: 2_001 }, 2_000),
    /1970-01-01T00:00:01.200Z to 1970-01-01T00:00:02.000Z/,
  );
  assert.throws(() => plan([], {}), /no snapshot/);
  assert.throws(() => plan(names, { generation: 'x' }), /no snapshot of generation x/);
});

test('starts a new backup generation after a restore and keeps the old one restorable', () => {
  const names = [snapshot(5), log(6, 8), snapshot(3, 2), log(4, 7, 2)];
  assert.equal(stretches(names), ['1: 5 then 6-8 to 8', '2: 3 then 4-7 to 7']);
  assert.equal(coverageOf(listingOf(names)).gaps, []);
  assert.is(plan(names, { revision: 6 }), '3 + 4-7');
  assert.is(plan(names, { revision: 6, generation: generationOf(1, '7').name }), '5 + 6-8');
  assert.is(plan(names, { revision: 8 }), '5 + 6-8');
});

test.run();
