/**
 * Tests the target of automatic history compaction: retention by revisions and by hours, pinned revisions,
 * and low disk space.
 */

import * as assert from 'uvu/assert';
import { compactTarget } from '../../src/kv/compaction.ts';
import { test } from '../support/suite.ts';

const HOUR_MS = 3_600_000;
const store = {
  revision: 10_000,
  compactRevision: 2_000,
  /** One revision per second. The times of the first hundred are unknown. */
  revisionAt: (timeMs: number) => (timeMs < 100_000 ? undefined : Math.floor(timeMs / 1_000)),
};
const NOW_MS = 10_000_000;

function target(rules: { revisions?: number; hours?: number }, shortOfSpace = false, pin = Infinity): number {
  const { revisions = 0, hours = 0 } = rules;
  return compactTarget(
    store,
    { historyRevisions: revisions, historyHours: hours },
    NOW_MS,
    shortOfSpace,
    pin,
  );
}

test('auto-compacts by revision count once a tenth of the retained history can be dropped', () => {
  assert.is(target({}), 0, 'no rule keeps all');
  assert.is(target({}, true), 0, 'also when room is short');
  assert.is(target({ revisions: 5_000 }), 5_000);
  assert.is(target({ revisions: 7_000 }), 3_000);
  assert.is(target({ revisions: 7_500 }), 0, 'not for a tenth less');
  assert.is(target({ revisions: 20_000 }), 0);
});

test('auto-compacts by age and ignores the revision count when a retention time is set', () => {
  assert.is(target({ hours: 1 }), 6_400);
  assert.is(target({ hours: 1, revisions: 9_000 }), 6_400);
  assert.is(target({ hours: 2 }), 2_800);
  assert.is(
    compactTarget(store, { historyRevisions: 0, historyHours: 3 }, 3 * HOUR_MS + 50, false, Infinity),
    0,
  );
});

test('keeps revisions that are being read, and compacts all others when disk space is low', () => {
  assert.is(target({ revisions: 5_000 }, false, 3_000), 3_000);
  assert.is(target({ revisions: 5_000 }, false, 1_500), 0);
  assert.is(target({ revisions: 5_000 }, true), 10_000);
  assert.is(target({ hours: 5 }, true), 10_000);
  assert.is(target({ hours: 5 }, true, 2_001), 2_001);
});

test.run();
