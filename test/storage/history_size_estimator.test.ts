/** Tests the per-revision estimate of history size that drives size-based compaction. */
import * as assert from 'uvu/assert';
import { HistorySizeEstimator } from '../../src/storage/engine/history_size_estimator.ts';
import { test } from '../suite.ts';

const MIB = 1024 * 1024;

/** Records `count` overwrites of `bytes` bytes, one per revision. Returns the last revision. */
function overwrite(history: HistorySizeEstimator, from: number, count: number, bytes: number): number {
  for (let revision = from + 1; revision <= from + count; revision++) {
    history.put(bytes, false);
    history.applied(revision);
  }
  return from + count;
}

test('excludes first versions and compacted versions from the history size estimate', () => {
  const history = new HistorySizeEstimator();
  for (let i = 0; i < 100; i++) history.put(MIB, true);
  assert.is(history.keptBytes, 0);
  history.recordSample(100);
  const revision = overwrite(history, 100, 50, MIB);
  assert.is(history.keptBytes, 50 * MIB);
  history.compacted(revision - 20);
  assert.is(history.keptBytes, 20 * MIB);
  assert.is(history.unflushedBytes, 30 * MIB, 'the tree does not know yet');
  history.flushed(revision - 20);
  assert.is(history.unflushedBytes, 0);
  assert.is(history.keptBytes, 20 * MIB);
});

test('adds the average value size to the history size estimate for each delete', () => {
  const history = new HistorySizeEstimator();
  for (let i = 0; i < 5_000; i++) history.put(1_000, true);
  for (let i = 0; i < 5_000; i++) history.deleted();
  assert.ok(Math.abs(history.keptBytes - 5_000_000) < 10_000, String(history.keptBytes));
});

test('estimates the history size of deletes when few or no puts came since the start', () => {
  const few = new HistorySizeEstimator();
  for (let i = 0; i < 3; i++) few.put(MIB, true);
  for (let i = 0; i < 3; i++) few.deleted();
  assert.is(few.keptBytes, 3 * MIB);
  const none = new HistorySizeEstimator();
  none.begin(0, 100, 0, MIB);
  for (let i = 0; i < 50; i++) none.deleted();
  assert.is(none.keptBytes, 50 * MIB);
});

test('attributes the history size of a bulk delete to its own revision, not to earlier ones', () => {
  const history = new HistorySizeEstimator();
  for (let revision = 1; revision <= 400; revision++) {
    history.put(100_000, true);
    history.applied(revision);
  }
  for (let i = 0; i < 400; i++) history.deleted();
  history.applied(401);
  history.compacted(400);
  assert.is(history.keptBytes, 40_000_000);
  history.flushed(400);
  history.compacted(401);
  assert.is(history.unflushedBytes, 40_000_000, 'worth a flush');
  assert.is(history.removableRevision(401), 401, 'too much to outlive its compaction');
});

test('adds early deletes to the history size estimate once the average value size is known', () => {
  const history = new HistorySizeEstimator();
  for (let i = 0; i < 50; i++) history.deleted();
  history.applied(901);
  history.begin(100, 901, 10 * MIB, MIB);
  assert.is(history.keptBytes, 60 * MIB);
  assert.is(history.compactRevisionFor(49 * MIB), 901, 'all of them are of one revision');
  assert.is(history.removableRevision(901), 901);
});

test('keeps the history size counted per revision before the average value size was known', () => {
  const history = new HistorySizeEstimator();
  for (let i = 0; i < 20; i++) {
    history.put(MIB, true);
    history.applied(101 + i);
  }
  for (let i = 0; i < 20; i++) history.deleted();
  history.applied(121);
  history.begin(0, 121, 5 * MIB, MIB);
  assert.is(history.keptBytes, 25 * MIB);
  assert.is(history.removableRevision(121), 121, 'all of it goes with the last revision');
  assert.is(history.removableRevision(50), 50, 'what is not known is removed');
  assert.is(history.compactRevisionFor(20 * MIB), 100);
});

test('finds the lowest compaction revision that keeps the history within a byte limit', () => {
  const history = new HistorySizeEstimator();
  let revision = overwrite(history, 0, 10_000, MIB);
  revision = overwrite(history, revision, 1_000_000, 1024);
  const bytes = 100 * MIB;
  const lowest = history.compactRevisionFor(bytes);
  const exact = revision - bytes / 1024;
  assert.ok(lowest >= exact - 1 && lowest < exact + 40_000, `${lowest}, exactly ${exact}`);
  assert.is(history.compactRevisionFor(20_000 * MIB), 0, 'all of it may stay');
  assert.ok(history.compactRevisionFor(0) > revision - 2_000, 'next to nothing may');
});

test('spreads the size of the history found at startup evenly over its revisions', () => {
  const history = new HistorySizeEstimator();
  history.begin(1_000, 2_000, 100 * MIB, 0);
  assert.is(history.keptBytes, 100 * MIB);
  assert.is(history.compactRevisionFor(25 * MIB), 1_750);
  history.begin(0, 2_000, 900 * MIB, 0);
  assert.is(history.keptBytes, 100 * MIB, 'it is said once');
});

test.run();
