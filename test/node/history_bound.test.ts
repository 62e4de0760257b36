/** Tests the history size limit, which depends on the settings, the live data size and the free space. */
import * as assert from 'uvu/assert';
import { type CompactableStore, type CompactionRules, compactTarget } from '../../src/kv/compaction.ts';
import { oldestRevisionWithinLimit } from '../../src/node/background/leader_duties.ts';
import type { Engine } from '../../src/storage/engine/engine_port.ts';
import { EarlierHistory, HistoryCounts } from '../../src/storage/engine/history_counts.ts';
import { test } from '../support/suite.ts';

const MIB = 1024 * 1024;
const RULES = { historyRevisions: 100_000, historyHours: 0 };
const UNLIMITED_SPACE = Number.POSITIVE_INFINITY;

const MINUTE_MS = 60_000;

/** Returns a store at `revision` that wrote one revision a second. */
const storeAt = (revision: number): CompactableStore => ({
  revision,
  compactRevision: 0,
  revisionAt: (timeMs) => (timeMs < 0 ? undefined : Math.min(revision, Math.floor(timeMs / 1_000))),
});

/** Returns a fake engine with 1,000 revisions, each of which superseded `versionBytes`. */
function engineWith(treeBytes: number, versionBytes = MIB): Engine {
  const history = new HistoryCounts();
  for (let revision = 1; revision <= 1_000; revision++) {
    history.put(versionBytes, versionBytes);
    history.recordSample(revision);
  }
  return engineOf(history, treeBytes);
}

function engineOf(history: HistoryCounts, treeBytes: number): Engine {
  const stats = () => ({ tree: { sizeBytes: treeBytes }, memtableBytes: 0 });
  return { history, stats } as unknown as Engine;
}

/** Applies the limit `ageMs` after revision 1,000. */
const oldestAfter = (
  ageMs: number,
  engine: Engine,
  rules: CompactionRules,
  spareBytes: number,
  state: 'ample' | 'tight' = 'ample',
): number =>
  oldestRevisionWithinLimit(engine, storeAt(1_000), rules, 1_000_000 + ageMs, { spareBytes, state });

const oldestOfOld = (engine: Engine, rules: CompactionRules, spareBytes: number): number =>
  oldestAfter(24 * 60 * MINUTE_MS, engine, rules, spareBytes);

/** Returns an engine that inserted 4,000 MiB and deleted all of it in revisions 991 to 1,000. */
function emptiedEngine(): Engine {
  const history = new HistoryCounts();
  for (let revision = 1; revision <= 1_000; revision++) {
    if (revision <= 400) history.put(10 * MIB, 0);
    for (let i = 0; revision > 990 && i < 40; i++) history.deleted(10 * MIB);
    history.applied(revision);
  }
  return engineOf(history, 4_000 * MIB);
}

test('limits history to the size of the live data, at least 128 MiB, unless a size is set', () => {
  const small = engineWith(1_001 * MIB);
  assert.is(oldestOfOld(small, RULES, UNLIMITED_SPACE), 872);
  assert.is(oldestOfOld(engineWith(1_500 * MIB), RULES, UNLIMITED_SPACE), 500);
  assert.is(oldestOfOld(engineWith(3_000 * MIB), RULES, UNLIMITED_SPACE), 0, 'all may stay');
  assert.is(oldestOfOld(small, { ...RULES, historyBytes: 10 * MIB }, UNLIMITED_SPACE), 990);
  assert.is(oldestOfOld(small, { ...RULES, historyBytes: 2_000 * MIB }, UNLIMITED_SPACE), 0);
});

test('limits history to a third of the free disk space', () => {
  const engine = engineWith(3_000 * MIB);
  assert.is(oldestOfOld(engine, RULES, 1_500 * MIB), 500);
  assert.is(oldestOfOld(engine, { ...RULES, historyBytes: 2_000 * MIB }, 300 * MIB), 900);
  assert.is(oldestOfOld(engine, RULES, 0), 1_000);
});

test('combines the history size limit with other retention rules, and keeps all without any', () => {
  const store = { revision: 1_000, compactRevision: 0, revisionAt: () => undefined };
  const target = (rules: typeof RULES & { historyBytes?: number }): number =>
    compactTarget(store, rules, 0, false, Number.POSITIVE_INFINITY, 600);
  assert.is(target(RULES), 600);
  assert.is(target({ historyRevisions: 0, historyHours: 5 }), 600);
  assert.is(target({ historyRevisions: 100, historyHours: 0 }), 900);
  assert.is(target({ historyRevisions: 0, historyHours: 0, historyBytes: MIB }), 600);
  assert.is(target({ historyRevisions: 0, historyHours: 0 }), 0);
});

test('keeps the last five minutes of history, up to 1 GiB, when no size is set', () => {
  assert.is(oldestAfter(0, engineWith(1_001 * MIB), RULES, UNLIMITED_SPACE), 700);
  assert.is(oldestAfter(4 * MINUTE_MS, engineWith(1_001 * MIB), RULES, UNLIMITED_SPACE), 872);
  assert.is(oldestAfter(0, engineWith(8_001 * MIB, 8 * MIB), RULES, UNLIMITED_SPACE), 872);
  assert.is(oldestAfter(0, engineWith(1_001 * MIB), RULES, 300 * MIB), 900, 'the disk comes first');
  const limited = { ...RULES, historyBytes: 10 * MIB };
  assert.is(oldestAfter(0, engineWith(1_001 * MIB), limited, UNLIMITED_SPACE), 990);
});

test('keeps five minutes of revisions unless the retained count is set below its default', () => {
  const store = { revision: 900_000, compactRevision: 0, revisionAt: (ms: number) => ms };
  const target = (historyRevisions: number): number =>
    compactTarget(store, { historyRevisions, historyHours: 0 }, 900_000, false, Number.POSITIVE_INFINITY);
  assert.equal([1_000, 100_000, 500_000].map(target), [899_000, 600_000, 400_000]);
});

test('keeps deleted data in the history for an hour while the disk has ample space', () => {
  const engine = emptiedEngine();
  assert.is(oldestAfter(59 * MINUTE_MS, engine, RULES, 1_000 * MIB), 0);
  assert.is(oldestAfter(60 * MINUTE_MS, engine, RULES, UNLIMITED_SPACE), 1_000);
  assert.is(oldestAfter(0, engine, { ...RULES, historyBytes: 400 * MIB }, UNLIMITED_SPACE), 999);
  assert.is(oldestAfter(0, engine, RULES, 100 * MIB, 'tight'), 1_000);
});

test('bounds the history of a queue that deletes as much as it inserts', () => {
  const history = new HistoryCounts();
  for (let revision = 1; revision <= 1_000; revision++) {
    history.put(MIB, 0);
    history.deleted(MIB);
    history.applied(revision);
  }
  assert.is(oldestAfter(10 * MINUTE_MS, engineOf(history, 1_000 * MIB), RULES, UNLIMITED_SPACE), 871);
});

test('keeps the last hour of history that was not counted when it was written', () => {
  const history = new HistoryCounts();
  history.startAfter(1_000);
  const earlier = new EarlierHistory(0, 1_000);
  for (let revision = 1; revision <= 1_000; revision++) earlier.add(revision, 8 * MIB);
  history.addEarlier(earlier, 0);
  const engine = engineOf(history, 8_000 * MIB);
  assert.is(oldestAfter(10 * MINUTE_MS, engine, RULES, UNLIMITED_SPACE), 0);
  assert.is(oldestAfter(55 * MINUTE_MS, engine, RULES, UNLIMITED_SPACE), 684);
  assert.is(oldestAfter(60 * MINUTE_MS, engine, RULES, UNLIMITED_SPACE), 984);
});

test('compacts a few revisions that hold much of the history', () => {
  const target = (laterBytes: number): number =>
    compactTarget(storeAt(50_000), RULES, 0, false, Number.POSITIVE_INFINITY, 20, (revision) =>
      revision < 20 ? 100 * MIB + laterBytes : laterBytes,
    );
  assert.equal([target(MIB), target(2_000 * MIB)], [20, 0]);
});

test.run();
