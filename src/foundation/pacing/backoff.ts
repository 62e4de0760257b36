/** Exponential backoff: how long to wait before the next attempt. */
import type { Random } from '../ports.ts';

/** Keeps the product finite, also for a first delay of zero. */
const MAX_DOUBLINGS = 32;

/** Returns `firstMs`, doubled for each earlier failure, up to `maxMs`. */
export const backoffMs = (firstMs: number, maxMs: number, failures: number): number =>
  Math.min(maxMs, firstMs * 2 ** Math.min(failures, MAX_DOUBLINGS));

/** Returns a random delay from half of `delayMs` to all of it, so that clients do not retry in step. */
export const withJitter = (delayMs: number, random: Random): number => (delayMs * (1 + random.next())) / 2;
