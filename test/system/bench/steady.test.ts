/** Tests the rules of the warm-up, and the parts of a held load. */
import { tmpdir } from 'node:os';
import { setImmediate as nextTurn } from 'node:timers/promises';
import * as assert from 'uvu/assert';
import { drawRates } from '../../../bench/cases/steady/chart.ts';
import { groupCommit } from '../../../bench/cases/steady/group_commit.ts';
import { dueTimesMs, holdLoad, ratesBetween } from '../../../bench/cases/steady/held_load.ts';
import { isWarm } from '../../../bench/harness/warm_up.ts';
import { test } from '../../support/suite.ts';

const LOAD = { seconds: 0.02, valueBytes: 100, directory: tmpdir(), pids: [process.pid] };

test('ends a warm-up when the rate is level after the minimum, or at the cap', () => {
  assert.not.ok(isWarm([100, 100], 7, 8));
  assert.not.ok(isWarm([100], 9, 8));
  assert.not.ok(isWarm([100, 100, 115], 9, 8));
  assert.not.ok(isWarm([115, 100], 9, 8));
  assert.ok(isWarm([50, 100, 108], 9, 8));
  assert.ok(isWarm([100, 200], 24, 8));
  assert.ok(isWarm([100], 0.1, 0));
});

test('keeps the planned times of the calls when the sender is late', () => {
  assert.equal(dueTimesMs(1_000, 100, 0, 1_000), [1_000]);
  assert.equal(dueTimesMs(1_000, 100, 1, 1_009), []);
  assert.equal(dueTimesMs(1_000, 100, 1, 1_035), [1_010, 1_020, 1_030]);
});

test('divides by the calls between two readings, and omits what the system does not count', () => {
  const from = { atMs: 1_000, calls: 50, writtenBytes: 7_000, cpuMs: 30 };
  const to = { atMs: 3_000, calls: 150, writtenBytes: 37_000, cpuMs: 80 };
  assert.equal(ratesBetween(from, to, 100), { opsPerSecond: 50, bytesPerByte: 3, cpuMs: 0.5 });
  assert.is(ratesBetween(from, { ...to, writtenBytes: Number.NaN }, 100).bytesPerByte, undefined);
});

test('writes what arrives during a write as the next group', async () => {
  const groups: number[][] = [];
  const late: Promise<unknown>[] = [];
  const commit: (item: number) => Promise<unknown> = groupCommit(async (items: number[]) => {
    if (groups.push(items) === 1) late.push(commit(3), commit(4));
    await nextTurn();
  });
  await Promise.all([commit(1), commit(2)]);
  assert.equal(groups, [[1, 2]]);
  await Promise.all(late);
  assert.equal(groups.at(-1), [3, 4]);
});

test('samples both halves of a held load, and fails when a call fails', async () => {
  const failure = new Error('the disk is full');
  for (const pace of [{ callers: 4 }, { perSecond: 1_000 }]) {
    const { samples } = await holdLoad({ ...LOAD, pace, put: () => nextTurn() });
    assert.is(samples?.length, 2);
    assert.is(
      await holdLoad({ ...LOAD, pace, put: () => Promise.reject(failure) }).catch((error) => error),
      failure,
    );
  }
});

test('draws a panel for each held case, with a line for each system', () => {
  const held = (peer: string, name: string, seconds: number) => ({
    peer,
    case: name,
    samples: [0.5, 1].map((share) => ({ atSeconds: share * seconds, opsPerSecond: 10, longestWaitMs: 1 })),
  });
  const results = [held('a', 'grow', 60), held('b', 'grow', 60), held('a', 'large', 300)];
  const svg = drawRates([...results, { peer: 'a', case: 'reads' }], 60);
  assert.is(svg.match(/<polyline/g)?.length, 2);
  assert.equal(svg.match(/\w+(?=: puts a second)/g), ['grow']);
  assert.throws(() => drawRates([held('a', 'large', 300)], 60), /--chart needs a case/);
});

test.run();
