/** Delays and intervals beyond the 24.8 days that a timer of Node.js can wait. */
import * as assert from 'uvu/assert';
import { MAX_TIMER_MS, type Timers } from '../../src/foundation/ports.ts';
import { realPorts, unrefPorts } from '../../src/foundation/real_ports.ts';
import { test } from '../support/suite.ts';

const DAY_MS = 86_400_000;
/** Each part of a long wait is rounded up to a millisecond. */
const LATE_MS = 20;

interface FakeTimer {
  atMs: number;
  readonly intervalMs: number | undefined;
  readonly run: () => void;
  isReferenced: boolean;
  unref(): FakeTimer;
}

/** Replaces the timers of Node.js for one test, and overflows as they do. */
function withFakeTimers(body: (pass: (ms: number) => void, pending: ReadonlySet<FakeTimer>) => void): void {
  const { setTimeout, setInterval, clearTimeout, clearInterval } = globalThis;
  const pending = new Set<FakeTimer>();
  let nowMs = 0;
  const setter = (repeats: boolean) => (run: () => void, givenMs: number) => {
    const ms = givenMs >= 1 && givenMs <= MAX_TIMER_MS ? givenMs : 1;
    const unref = (): FakeTimer => Object.assign(timer, { isReferenced: false });
    const timer = { atMs: nowMs + ms, intervalMs: repeats ? ms : undefined, run, isReferenced: true, unref };
    pending.add(timer);
    return timer;
  };
  const clear = (timer: FakeTimer): boolean => pending.delete(timer);
  const pass = (ms: number): void => {
    const endMs = nowMs + ms;
    for (let fired = 0; ; fired++) {
      assert.ok(fired < 1_000, 'a timer fires every millisecond');
      const [first] = [...pending].sort((one, other) => one.atMs - other.atMs);
      if (first === undefined || first.atMs > endMs) break;
      nowMs = first.atMs;
      if (first.intervalMs === undefined) pending.delete(first);
      else first.atMs += first.intervalMs;
      first.run();
    }
    nowMs = endMs;
  };
  const fakes = { setTimeout: setter(false), setInterval: setter(true) };
  Object.assign(globalThis, { ...fakes, clearTimeout: clear, clearInterval: clear });
  try {
    body(pass, pending);
  } finally {
    Object.assign(globalThis, { setTimeout, setInterval, clearTimeout, clearInterval });
  }
}

const KINDS: readonly (keyof Timers & ('after' | 'every'))[] = ['after', 'every'];

for (const kind of KINDS) {
  test(`${kind} fires on time when its delay exceeds the longest timer`, () => {
    for (const delayMs of [MAX_TIMER_MS, MAX_TIMER_MS + 1, 30 * DAY_MS, 2 * MAX_TIMER_MS, 365 * DAY_MS])
      withFakeTimers((pass) => {
        let runs = 0;
        realPorts().timers[kind](delayMs, () => runs++);
        const seen = [delayMs - 1, LATE_MS, delayMs - LATE_MS, 2 * LATE_MS].map((ms) => {
          pass(ms);
          return runs;
        });
        assert.equal(seen, [0, 1, 1, kind === 'every' ? 2 : 1]);
      });
  });

  test(`${kind} waits for ever, lets the process end, and can be cancelled after months`, () => {
    withFakeTimers((pass, pending) => {
      const timer = unrefPorts().timers[kind](Number.POSITIVE_INFINITY, () => assert.unreachable('it fired'));
      pass(90 * DAY_MS);
      assert.equal(
        [...pending].map(({ isReferenced }) => isReferenced),
        [false],
      );
      timer.cancel();
      assert.is(pending.size, 0);
    });
  });
}

test('a long interval stops when its own callback cancels it', () => {
  withFakeTimers((pass, pending) => {
    const timer = realPorts().timers.every(30 * DAY_MS, () => timer.cancel());
    pass(31 * DAY_MS);
    assert.is(pending.size, 0);
  });
});

test.run();
