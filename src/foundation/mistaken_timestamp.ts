/** Warns of a Unix time in place of a duration. The call still takes it, because it is a valid duration. */
import { Warnings } from './warnings.ts';

/** As timestamps, the years 2023 to 2065. As durations, 54 to 95 years. */
const [MIN_MS, MAX_MS] = [1.7e12, 3e12];
const YEAR_MS = 365 * 86_400_000;
/** Their multiples mean "for ever": years of 365 and 365.25 days, round numbers, and 32 bits of seconds. */
const ROUND_MS = [YEAR_MS, YEAR_MS + 21_600_000, 1e11, (2 ** 31 - 1) * 1_000];
const warnings = new Warnings('KVORUM_AMBIGUOUS_TIME');

export function warnOfTimestamp(subject: string, ms: unknown): void {
  if (typeof ms !== 'number' || !(ms > MIN_MS && ms < MAX_MS)) return;
  if (warnings.isSilent(subject) || ROUND_MS.some((unit) => ms % unit === 0)) return;
  warnings.warnOnce(
    subject,
    `${subject} is ${ms}, which looks like the timestamp ${new Date(ms).toJSON()}, but is read as a ` +
      `duration of over ${Math.floor(ms / YEAR_MS)} years: subtract the current time`,
  );
}
