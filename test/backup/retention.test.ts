/** Tests that retention never deletes an object that the reported coverage or a running restore needs. */
import * as fc from 'fast-check';
import * as assert from 'uvu/assert';
import {
  generationOf,
  parseSnapshot,
  partFolder,
  partName,
  readerName,
  segmentName,
  snapshotName,
} from '../../src/backup/archive/archive_format.ts';
import type { ArchiveObject } from '../../src/backup/archive/archive_target.ts';
import { type Coverage, coverageOf } from '../../src/backup/archive/coverage.ts';
import { planRestore } from '../../src/backup/archive/restore_plan.ts';
import { removableObjects } from '../../src/backup/archiver/retention.ts';
import { KvError } from '../../src/foundation/errors.ts';
import { test } from '../support/suite.ts';

const HOUR = 3_600_000;
const START = 1_000 * HOUR;

/** The action that an archiver takes in one simulated hour. */
type Step = 'log' | 'snapshot' | 'gap' | 'restore' | 'merge' | 'nothing';
const step = fc.constantFrom<Step>(
  'log',
  'log',
  'log',
  'snapshot',
  'snapshot',
  'gap',
  'restore',
  'merge',
  'nothing',
);

/**
 * Builds an archive by running one step per hour. Each log segment has three entries, twenty minutes apart.
 */
function buildArchive(steps: readonly Step[]): ArchiveObject[] {
  const objects: ArchiveObject[] = [];
  let number = 1;
  let index = 1;
  let loggedMs = 0;
  let unmerged: number | undefined;
  const add = (name: string, atMs: number): void => {
    objects.push({ name, sizeBytes: 1, modifiedMs: atMs });
  };
  const generation = (): string => generationOf(number, '7').name;
  const segment = (first: number, last: number, nowMs: number, leaseTerm = 1): string => {
    const [fromMs, toMs] = [nowMs - (last - first + 1) * (HOUR / 3), nowMs];
    return segmentName({ generation: generation(), first, last, revision: last, fromMs, toMs, leaseTerm });
  };
  const snapshot = (nowMs: number): void => {
    const place = {
      generation: generation(),
      index: index - 1,
      revision: index - 1,
      timeMs: nowMs,
      leaseTerm: 1,
    };
    add(snapshotName(place), nowMs);
    for (const part of [0, 1]) add(partName(partFolder(place), part), nowMs);
  };
  steps.forEach((one, hour) => {
    const nowMs = START + hour * HOUR;
    if (one === 'log') {
      add(segment(index, index + 2, nowMs), nowMs);
      unmerged ??= index;
      loggedMs = nowMs;
      index += 3;
    } else if (one === 'merge' && unmerged !== undefined) {
      add(segment(unmerged, index - 1, loggedMs, 2), nowMs);
      unmerged = undefined;
    } else if (one === 'snapshot') snapshot(nowMs);
    else if (one === 'gap') {
      index += 5;
      unmerged = undefined;
      snapshot(nowMs);
    } else if (one === 'restore') {
      number++;
      index = 50;
      unmerged = undefined;
      snapshot(nowMs);
    }
  });
  return objects;
}

/** Describes the outcome of a restore to `timeMs`: the last entry restored, or the rejection. */
function restoreOutcome(coverage: Coverage, timeMs: number | undefined, number: number): string {
  try {
    const { generation, snapshot, segments } = planRestore(coverage, {
      timeMs,
      generation: String(number),
    });
    let state = snapshot.index;
    for (const { first, last, toMs } of segments) {
      assert.ok(first <= state + 1, 'without a gap');
      for (let index = Math.max(first, state + 1); index <= last; index++)
        if (timeMs === undefined || toMs - (last - index) * (HOUR / 3) <= timeMs) state = index;
    }
    return `entry ${state} of ${generation}`;
  } catch (error) {
    if (!(error instanceof KvError) || error.code !== 'NOT_FOUND') throw error;
    return 'refused';
  }
}

const without = (objects: readonly ArchiveObject[], names: readonly string[]): ArchiveObject[] =>
  objects.filter(({ name }) => !names.includes(name));

test('keeps every advertised restore point, and always the newest, after any number of prunings', async () => {
  const plan = fc.tuple(
    fc.array(step, { minLength: 1, maxLength: 40 }),
    fc.integer({ min: 1, max: 30 }),
    fc.integer({ min: 0, max: 60 }),
  );
  await fc.assert(
    fc.property(plan, ([steps, keepHours, laterHours]) => {
      const before = buildArchive(steps);
      const nowMs = START + (steps.length + laterHours) * HOUR;
      const keepMs = keepHours * HOUR;
      const removed = removableObjects(before, { keepMs, nowMs });
      const after = without(before, removed);
      const [was, is] = [coverageOf(before), coverageOf(after)];
      for (const { number, beganMs, end } of was.generations) {
        assert.is(restoreOutcome(is, undefined, number), restoreOutcome(was, undefined, number));
        for (let timeMs = nowMs - keepMs; timeMs <= nowMs; timeMs += HOUR / 2)
          if (beganMs - HOUR <= timeMs && timeMs <= end.timeMs + HOUR)
            assert.is(
              restoreOutcome(is, timeMs, number),
              restoreOutcome(was, timeMs, number),
              new Date(timeMs).toISOString(),
            );
      }
      assert.equal(removableObjects(after, { keepMs, nowMs }), [], 'once is enough');
      const names = new Set(after.map(({ name }) => name));
      for (const name of names) {
        const snapshot = parseSnapshot(name);
        if (snapshot !== undefined) assert.ok(names.has(partName(partFolder(snapshot), 1)), 'with its parts');
      }
    }),
    { numRuns: 300 },
  );
});

test('retains one extra backup snapshot, and any snapshot that a running restore has marked', () => {
  const objects = buildArchive(['snapshot', 'log', 'snapshot', 'log', 'snapshot', 'log', 'snapshot', 'log']);
  const nowMs = START + 8 * HOUR;
  const kept = (all: readonly ArchiveObject[]): number[] =>
    without(all, removableObjects(all, { keepMs: HOUR, nowMs })).flatMap(
      ({ name }) => parseSnapshot(name)?.index ?? [],
    );
  assert.equal(kept(objects), [6, 9]);
  const oldest = parseSnapshot(objects.find(({ name }) => parseSnapshot(name)?.index === 3)!.name)!;
  const mark = { name: readerName(oldest, 'ab12'), sizeBytes: 1, modifiedMs: nowMs - HOUR / 2 };
  assert.equal(kept([...objects, mark]), [3, 6, 9]);
  const old = { ...mark, modifiedMs: nowMs - 2 * HOUR };
  assert.equal(kept([...objects, old]), [6, 9]);
  assert.ok(removableObjects([...objects, old], { keepMs: HOUR, nowMs }).includes(old.name));
});

test('prunes the parts of an unfinished snapshot upload only after a day', () => {
  const place = { generation: generationOf(1, '7').name, index: 99, leaseTerm: 3 };
  const part = { name: partName(partFolder(place), 0), sizeBytes: 1, modifiedMs: START };
  assert.equal(removableObjects([part], { keepMs: HOUR, nowMs: START + 23 * HOUR }), []);
  assert.equal(removableObjects([part], { keepMs: HOUR, nowMs: START + 25 * HOUR }), [part.name]);
});

test.run();
