/**
 * Waits for conditions, for time and for turns of the event loop. Times are virtual after `useVirtualTime()`.
 */
import { testPorts } from './virtual_time.ts';

const UNTIL_LIMIT_MS = 10_000;
const EVENTUALLY_LIMIT_MS = 30_000;
const MAX_POLL_MS = 5;

export function sleep(ms: number): Promise<void> {
  return new Promise((resolve) => testPorts.timers.after(ms, resolve));
}

/** Lets the event loop run `count` times. */
export async function turns(count: number): Promise<void> {
  for (let i = 0; i < count; i++) await new Promise((resolve) => setImmediate(resolve));
}

/** Polls until the condition holds. Fails at once if the condition throws. */
export async function until(
  holds: () => boolean | Promise<boolean>,
  what = String(holds),
  limitMs = UNTIL_LIMIT_MS,
): Promise<void> {
  const endMs = testPorts.clock.monotonicMs() + limitMs;
  for (let polls = 1; !(await holds()); polls++) {
    if (testPorts.clock.monotonicMs() > endMs) throw new Error(`not within ${limitMs} ms: ${what}`);
    await sleep(Math.min(polls, MAX_POLL_MS));
  }
}

/** Retries `attempt` while it throws or returns undefined. */
export async function eventually<T>(
  what: string,
  attempt: () => Promise<T | undefined> | T | undefined,
  limitMs = EVENTUALLY_LIMIT_MS,
): Promise<T> {
  const endMs = testPorts.clock.monotonicMs() + limitMs;
  let last: unknown;
  for (;;) {
    try {
      const value = await attempt();
      if (value !== undefined) return value;
    } catch (error) {
      last = error;
    }
    if (testPorts.clock.monotonicMs() > endMs) {
      throw new Error(`not within ${limitMs} ms: ${what}${last === undefined ? '' : `; last: ${last}`}`);
    }
    await sleep(25);
  }
}

/** True if the promise has not settled after 100 ms. */
export function pending(promise: Promise<unknown>): Promise<boolean> {
  return Promise.race([promise.then(() => false), sleep(100).then(() => true)]);
}
