/**
 * When a schedule fires.
 *
 * Invariant: the next run lies after the given time, so runs that were missed become one.
 */
import { Cron } from 'croner';
import { invalidArgument, messageOf } from '../../foundation/errors.ts';

const MAX_CRON_LENGTH = 200;
/** The leader parses a schedule's record at every run. */
export const MAX_SCHEDULE_BYTES = 128 * 1024;

export interface ScheduleRule {
  readonly everyMs?: number | undefined;
  readonly cron?: string | undefined;
  readonly timeZone?: string | undefined;
}

export interface ScheduleRecord extends ScheduleRule {
  /** Absent once a pattern has no further run. */
  readonly nextRunMs?: number | undefined;
  readonly priority?: number | undefined;
  readonly payload: unknown;
  /** When the last job that it added was due. */
  readonly lastRunMs?: number | undefined;
}

/**
 * Returns the first run after `nowMs`, or undefined if there is none.
 * @param lastMs An interval counts from here, so that late runs do not shift it.
 * @throws KvError INVALID_ARGUMENT
 */
export function nextRunMs(rule: ScheduleRule, lastMs: number, nowMs: number): number | undefined {
  const { everyMs, cron, timeZone = 'UTC' } = rule;
  if (everyMs !== undefined && cron === undefined && Number.isSafeInteger(everyMs) && everyMs > 0)
    return lastMs + (Math.floor((nowMs - lastMs) / everyMs) + 1) * everyMs;
  if (typeof cron !== 'string' || everyMs !== undefined)
    throw invalidArgument('a schedule takes either everyMs or cron');
  // The library takes a text with a colon for a date.
  if (cron.includes(':') || cron.length > MAX_CRON_LENGTH)
    throw invalidArgument(`cron is ${JSON.stringify(cron)}, allowed: a pattern such as "0 3 * * *"`);
  try {
    return new Cron(cron, { timezone: timeZone }).nextRun(new Date(nowMs))?.getTime();
  } catch (error) {
    const subject = `cron ${JSON.stringify(cron)} in the time zone ${JSON.stringify(timeZone)}`;
    throw invalidArgument(`${subject} is not valid: ${messageOf(error)}`);
  }
}
