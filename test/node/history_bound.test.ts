/** Tests the history size limit, which depends on the settings, the live data size and the free space. */
import * as assert from 'uvu/assert';
import { compactTarget } from '../../src/kv/compaction.ts';
import { oldestRevisionWithinLimit } from '../../src/node/background/history_bound.ts';
import type { Engine } from '../../src/storage/engine/engine_port.ts';
import { HistorySizeEstimator } from '../../src/storage/engine/history_size_estimator.ts';
import { test } from '../suite.ts';

const MIB = 1024 * 1024;
const RULES = { historyRevisions: 100_000, historyHours: 0 };
const UNLIMITED_SPACE = Number.POSITIVE_INFINITY;

/** Returns a fake engine with 1,000 revisions, each of which superseded 1 MiB. */
function engineWith(treeBytes: number): Engine {
  const history = new HistorySizeEstimator();
  for (let revision = 1; revision <= 1_000; revision++) {
    history.put(MIB, false);
    history.recordSample(revision);
  }
  return {
    history,
    stats: () => ({ tree: { sizeBytes: treeBytes }, memtableBytes: 0 }),
  } as unknown as Engine;
}

test('history takes as much as the live data, at least 128 MiB, or what was set', () => {
  const small = engineWith(1_001 * MIB);
  assert.is(oldestRevisionWithinLimit(small, RULES, UNLIMITED_SPACE), 872);
  assert.is(oldestRevisionWithinLimit(engineWith(1_500 * MIB), RULES, UNLIMITED_SPACE), 500);
  assert.is(oldestRevisionWithinLimit(engineWith(3_000 * MIB), RULES, UNLIMITED_SPACE), 0, 'all may stay');
  assert.is(oldestRevisionWithinLimit(small, { ...RULES, historyBytes: 10 * MIB }, UNLIMITED_SPACE), 990);
  assert.is(oldestRevisionWithinLimit(small, { ...RULES, historyBytes: 2_000 * MIB }, UNLIMITED_SPACE), 0);
});

test('history takes a third of the room that is left at most', () => {
  const engine = engineWith(3_000 * MIB);
  assert.is(oldestRevisionWithinLimit(engine, RULES, 1_500 * MIB), 500);
  assert.is(oldestRevisionWithinLimit(engine, { ...RULES, historyBytes: 2_000 * MIB }, 300 * MIB), 900);
  assert.is(oldestRevisionWithinLimit(engine, RULES, 0), 1_000);
});

test('the bound holds beside the other rules; without any rule all stays', () => {
  const store = { revision: 1_000, compactRevision: 0, revisionAt: () => undefined };
  const target = (rules: typeof RULES & { historyBytes?: number }): number =>
    compactTarget(store, rules, 0, false, Number.POSITIVE_INFINITY, 600);
  assert.is(target(RULES), 600);
  assert.is(target({ historyRevisions: 0, historyHours: 5 }), 600);
  assert.is(target({ historyRevisions: 100, historyHours: 0 }), 900);
  assert.is(target({ historyRevisions: 0, historyHours: 0, historyBytes: MIB }), 600);
  assert.is(target({ historyRevisions: 0, historyHours: 0 }), 0);
});

test.run();
