/** Refuses a Unix time in place of a duration, which would make a key last or a job wait for decades. */
import { invalidArgument } from '../errors.ts';

/** As timestamps, the years 2017 to 2065. As durations, 47 to 95 years. */
const [MIN_MS, MAX_MS] = [1.5e12, 3e12];
const YEAR_MS = 365 * 86_400_000;
/** Their multiples mean "for ever": years of 365 and 365.25 days, round numbers, and 32 bits of seconds. */
const ROUND_MS = [YEAR_MS, YEAR_MS + 21_600_000, 1e11, (2 ** 31 - 1) * 1_000];

/** Registered, because each CommonJS entry point holds its own copy of this file. */
export const COMPUTED_TTL = Symbol.for('kvorum.computedTtl');

/** Returns the options for a TTL that follows from a known expiry, and so is no timestamp. */
export const computedTtl = <T>(ttlMs: T): { readonly ttlMs: T } =>
  Object.assign({ ttlMs }, { [COMPUTED_TTL]: true });

/** @throws KvError INVALID_ARGUMENT */
export function refuseTimestamp(subject: string, ms: unknown): void {
  if (!looksLikeTimestamp(ms)) return;
  throw invalidArgument(
    `${subject} is ${ms}, which looks like the timestamp ${new Date(ms).toJSON()}, but must be a duration: ` +
      'subtract the current time, or give a whole number of years',
  );
}

export const looksLikeTimestamp = (ms: unknown): ms is number =>
  typeof ms === 'number' && ms > MIN_MS && ms < MAX_MS && ROUND_MS.every((unit) => ms % unit !== 0);
