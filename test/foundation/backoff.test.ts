/** Tests the delays between attempts, and the two ways to wait for them. */
import * as assert from 'uvu/assert';
import { backoffMs, withJitter } from '../../src/foundation/pacing/backoff.ts';
import { InterruptibleSleep, sleep } from '../../src/foundation/pacing/sleep.ts';
import { test } from '../support/suite.ts';

/** Timers that fire only when the test says so. */
function manualTimers() {
  const pending = new Set<() => void>();
  const after = (_: number, run: () => void) => {
    pending.add(run);
    return { cancel: () => void pending.delete(run) };
  };
  return { pending, timers: { after } as never };
}

test('doubles the delay up to its maximum, however many attempts have failed', () => {
  const delays = [0, 1, 2, 3, 4, 5_000].map((failures) => backoffMs(100, 1_000, failures));
  assert.equal(delays, [100, 200, 400, 800, 1_000, 1_000]);
  assert.is(backoffMs(0, 1_000, 5_000), 0);
});

test('jitters a delay between its half and its whole', () => {
  const jittered = [0, 0.5, 1].map((chance) => withJitter(100, { next: () => chance } as never));
  assert.equal(jittered, [50, 75, 100]);
});

test('ends a sleep and cancels its timer when the signal aborts', async () => {
  const { pending, timers } = manualTimers();
  const stop = new AbortController();
  const sleeping = sleep({ timers }, 1_000, stop.signal);
  assert.is(pending.size, 1);
  stop.abort();
  await sleeping;
  await sleep({ timers }, 1_000, stop.signal);
  assert.is(pending.size, 0);
});

test('sleeps again after an interruption, but not after closing', async () => {
  const { pending, timers } = manualTimers();
  const between = new InterruptibleSleep(timers);
  between.interrupt();
  for (const end of ['interrupt', 'close'] as const) {
    const sleeping = between.start(1_000);
    assert.is(pending.size, 1);
    between[end]();
    await sleeping;
  }
  await between.start(1_000);
  assert.is(pending.size, 0);
});

test.run();
