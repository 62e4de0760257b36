/** Tests the per-revision counts of history size that drives size-based compaction. */
import * as assert from 'uvu/assert';
import { EarlierHistory, HistoryCounts } from '../../src/storage/engine/history_counts.ts';
import { test } from '../support/suite.ts';

const MIB = 1024 * 1024;

/** Records `count` overwrites of `bytes` bytes, one per revision. Returns the last revision. */
function overwrite(history: HistoryCounts, from: number, count: number, bytes: number): number {
  for (let revision = from + 1; revision <= from + count; revision++) {
    history.put(bytes, bytes);
    history.applied(revision);
  }
  return from + count;
}

test('excludes first versions and compacted versions from the history size', () => {
  const history = new HistoryCounts();
  for (let i = 0; i < 100; i++) history.put(MIB, 0);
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

test('attributes the history size of a bulk delete to its own revision, not to earlier ones', () => {
  const history = new HistoryCounts();
  for (let revision = 1; revision <= 400; revision++) {
    history.put(100_000, 0);
    history.applied(revision);
  }
  for (let i = 0; i < 400; i++) history.deleted(100_000);
  history.applied(401);
  history.compacted(400);
  assert.is(history.keptBytes, 40_000_000);
  history.flushed(400);
  history.compacted(401);
  assert.is(history.unflushedBytes, 40_000_000, 'worth a flush');
  assert.is(history.removableRevision(401), 401, 'too much to outlive its compaction');
});

test('finds the lowest compaction revision that keeps the history within a byte limit', () => {
  const history = new HistoryCounts();
  let revision = overwrite(history, 0, 10_000, MIB);
  revision = overwrite(history, revision, 1_000_000, 1024);
  const bytes = 100 * MIB;
  const lowest = history.compactRevisionFor(bytes);
  const exact = revision - bytes / 1024;
  assert.ok(lowest >= exact - 1 && lowest < exact + 40_000, `${lowest}, exactly ${exact}`);
  assert.is(history.compactRevisionFor(20_000 * MIB), 0, 'all of it may stay');
  assert.ok(history.compactRevisionFor(0) > revision - 2_000, 'next to nothing may');
});

test('goes on from saved counts as if it had never stopped', () => {
  const running = new HistoryCounts();
  let restarted = new HistoryCounts();
  for (let revision = 0; revision < 1_000; revision += 10) {
    restarted = new HistoryCounts(restarted.save());
    const freed = [running, restarted].map((history) => {
      overwrite(history, revision, 10, 30_000);
      history.compacted(revision - 300);
      return history.flushed(revision - 300);
    });
    assert.is(freed[1], freed[0]);
  }
  assert.is(Math.round(restarted.keptBytes), 310 * 30_000);
});

test('places history that is found later at its revisions, and returns the compacted part', () => {
  const history = new HistoryCounts();
  history.startAfter(900_000);
  overwrite(history, 900_000, 5, MIB);
  const earlier = new EarlierHistory(1_000, 900_000);
  earlier.add(700, 7 * MIB);
  earlier.add(123_456, 100 * MIB);
  earlier.add(900_000, 3 * MIB);
  assert.is(history.addEarlier(earlier, 1_000), 7 * MIB);
  assert.is(history.keptBytes, 108 * MIB);
  assert.is(history.compactRevisionFor(50 * MIB), 123_456);
  assert.equal(
    [123_455, 123_456, 900_005].map((revision) => history.flushed(revision) / MIB),
    [0, 100, 8],
  );
});

test.run();
