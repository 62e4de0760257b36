/** Tests which followers slow a leader's writes, and for how long. */
import * as assert from 'uvu/assert';
import type { PeerFacts } from '../../../src/node/condition/facts.ts';
import { SnapshotPace } from '../../../src/node/condition/snapshot_pace.ts';
import { type Condition, HEALTHY } from '../../../src/service/condition.ts';
import { test } from '../../support/suite.ts';

const MB = 1e6;
const REPORT = { ageMs: 0, priority: 1, uptimeMs: 0, appliedIndex: 0, commitIndex: 0 };

interface Case {
  readonly data: Condition['data'];
  readonly snapshotBytes: number;
  readonly spareBytes: number;
  /** The link carries 1 MB a second until then. */
  readonly diesAtS?: number;
}

/**
 * Writers want 2 MB a second. An index counts the bytes of the log. Returns the seconds in which writes were
 * slowed, and whether the follower became level before the space ran out.
 */
function run({ data, snapshotBytes, spareBytes, diesAtS = 1_000 }: Case) {
  const pace = new SnapshotPace();
  const outcome = { slowedS: 0, wasLevel: false };
  let [commit, match, unsentBytes, bytesPerMs] = [0, 0, snapshotBytes, Number.POSITIVE_INFINITY];
  for (let second = 0; second < 300; second++) {
    const linkBytes = second < diesAtS ? MB : 0;
    const sentBytes = Math.min(unsentBytes, linkBytes);
    commit += Math.min(2 * MB, 1_000 * bytesPerMs);
    if (unsentBytes === 0) match = Math.min(commit, match + linkBytes);
    unsentBytes -= sentBytes;
    const leftBytes = Math.max(0, spareBytes - 2 * (commit - match));
    if (leftBytes === 0) break;
    outcome.wasLevel ||= unsentBytes === 0 && commit - match < MB;
    const condition = { ...HEALTHY, data: unsentBytes > 0 ? data : 'whole' } as const;
    const peer: PeerFacts = {
      ...{
        id: 2,
        isActive: true,
        silentMs: 0,
        match,
        state: unsentBytes > 0 ? 'snapshot' : 'replicate',
      },
      report: { ...REPORT, condition, longestWaitMs: 0, mostDelayMs: 0, limitBytes: 0, usableBytes: 0 },
    };
    const logBytesAfter = (index: number): number => commit - index;
    const sizes = { sentBytes, unsentBytes, spareBytes: leftBytes };
    bytesPerMs = pace.update({ elapsedMs: 1_000, peers: [peer], commit, logBytesAfter, ...sizes });
    if (Number.isFinite(bytesPerMs)) outcome.slowedS++;
  }
  return outcome;
}

test('slows writes for at most twice the transfer when the follower has no data', () => {
  for (const data of ['missing', 'repairing'] as const) {
    const { slowedS, wasLevel } = run({ data, snapshotBytes: 60 * MB, spareBytes: 40 * MB });
    assert.ok(wasLevel && slowedS <= 120, `${data}: ${slowedS} s`);
  }
});

test('stops slowing writes when nothing reaches the follower', () => {
  assert.is(run({ data: 'missing', snapshotBytes: 60 * MB, spareBytes: 40 * MB, diesAtS: 10 }).slowedS, 15);
});

test('slows writes for less than 15 s when the follower has its data', () => {
  const { slowedS, wasLevel } = run({ data: 'whole', snapshotBytes: 5 * MB, spareBytes: 16 * MB });
  assert.ok(wasLevel && slowedS > 0 && slowedS < 15, `${slowedS} s`);
  for (const spareBytes of [100 * MB, 400 * MB, 1_000 * MB])
    assert.ok(run({ data: 'whole', snapshotBytes: 30 * MB, spareBytes }).slowedS < 15);
});

test('slows no write for a follower with its data when that would not help or is not needed', () => {
  for (const spareBytes of [40 * MB, 1e12])
    assert.is(run({ data: 'whole', snapshotBytes: 60 * MB, spareBytes }).slowedS, 0);
});

test.run();
