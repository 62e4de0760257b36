/** The checkers of the part `schedules` report the faults that no planted bug shows. */
import * as assert from 'uvu/assert';
import { test } from '../../support/suite.ts';
import { checkNextRuns } from '../harness/guarantees/attempt_check.ts';
import { checkSchedules } from '../harness/guarantees/schedule_check.ts';

const next = (nextRunMs: number, lastRunMs?: number) => ({
  'schedule/s': { cron: '*/1 * * * * *', payload: 'w', nextRunMs, lastRunMs },
});
const FIRING = { ...next(2_000, 1_000), 'value/s@1000': 'w', 'ready/1000/s@1000': 0 };
const END = { 'value/s@1000': undefined, 'ready/1000/s@1000': undefined };

function messagesOf(...revisions: object[]): string[] {
  const updates = [next(1_000), ...revisions].map((writes, at) => ({
    isState: at === 0,
    writes: new Map(Object.entries(writes)),
  }));
  return checkSchedules({ updates, writes: new Map(), begun: [], quiet: undefined }).map(
    ({ message }) => message,
  );
}

test('reports a time that fires again', () => {
  assert.equal(messagesOf(FIRING, END, next(1_000), FIRING), ['schedule s has fired twice for 1000']);
});

test('reports a run that is left out, unless the last one still waits', () => {
  assert.equal(messagesOf(FIRING, next(3_000, 1_000)), []);
  assert.equal(messagesOf(FIRING, END, next(3_000, 1_000)), ['schedule s has lost its run for 2000']);
});

test('reports a run that outlasts its schedule', () => {
  const removal = { 'schedule/s': undefined };
  assert.equal(messagesOf(FIRING, { ...removal, ...END }), []);
  assert.equal(messagesOf(FIRING, removal), ['schedule s was removed, but its run s@1000 still waits']);
});

test('reports two runs of an id at once, unless the first claim has run out', () => {
  const runs = [1, 2].map((fence) => ({ id: 'a', payload: 'p', fence, beganMs: fence, endedMs: 10 }));
  assert.is(checkNextRuns([], runs, () => false).length, 1);
  assert.is(checkNextRuns([], runs, (fence) => fence === 1).length, 0);
});

test.run();
