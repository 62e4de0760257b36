/** Tests how long a read's revision stays protected from compaction. */
import * as assert from 'uvu/assert';
import { PinnedRevisions } from '../../src/node/replication/pinned_revisions.ts';
import { test } from '../support/suite.ts';

test('pins a revision for 30 to 31 seconds after its last use, however many others are used', () => {
  let nowMs = 0;
  const pins = new PinnedRevisions(() => nowMs);
  assert.is(pins.lowest(), Number.POSITIVE_INFINITY);
  for (; nowMs < 70_000; nowMs++) {
    pins.touch(100 + nowMs);
    if (nowMs === 500 || nowMs === 20_500) pins.touch(7);
    if (nowMs === 50_499) assert.is(pins.lowest(), 7);
    if (nowMs === 51_500) assert.ok(pins.lowest() > 20_000);
  }
  nowMs += 30_000;
  assert.is(pins.lowest(), Number.POSITIVE_INFINITY);
});

test.run();
