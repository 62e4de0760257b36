/**
 * When a schedule fires. An interval follows the store clock, and a pattern the leader's wall clock.
 *
 * Invariants:
 * - A run stands for its own time and for the last one that has passed, so missed runs become one.
 * - No time that a run has stood for fires again. Any other does, if the wall clock returns there.
 * - A schedule has no times before its first pattern was set, by the earlier of the two clocks.
 */

import { Cron } from 'croner';
import { invalidArgument, messageOf } from '../../foundation/errors.ts';
import { fieldsOf } from '../../foundation/is_object.ts';
import {
  type ClockName,
  type Clocks,
  MAX_PRIORITY,
  type Parts,
  textIn,
  timeText,
  wholeIn,
} from './job_keys.ts';

const MAX_CRON_LENGTH = 200;
const MAX_GAPS = 8;
/** A smaller difference between two times is no sign of a wrong clock. */
const CLOCK_TOLERANCE_MS = 60_000;
const MAX_RUN_AGE_MS = 10 * 365 * 86_400_000;
/** The leader parses a schedule's record at every run. */
export const MAX_SCHEDULE_BYTES = 128 * 1024;

interface ScheduleRule {
  readonly everyMs?: number | undefined;
  readonly cron?: string | undefined;
  readonly timeZone?: string | undefined;
}

/**
 * No run has stood for the times after `fromMs`, up to `toMs`. Unless the gap is whole, one stands for the
 * last of them.
 */
type Gap = readonly [fromMs: number, toMs: number, isWhole?: boolean];

/** Where a schedule stands. */
interface SchedulePosition {
  /** Absent once a pattern has no further run. */
  readonly nextRunMs?: number | undefined;
  /** When the last job that it added was due. */
  readonly lastRunMs?: number | undefined;
  /** The latest wall time at which a pattern has fired or was set. */
  readonly reachedMs?: number | undefined;
  readonly gaps?: readonly Gap[] | undefined;
}

export interface ScheduleRecord extends ScheduleRule, SchedulePosition {
  readonly priority?: number | undefined;
  readonly payload: unknown;
}

/** How the last attempt of a schedule's run has ended. */
export interface RunEnd {
  /** `retrying` has failed, and has attempts left. `cancelled` was stopped while it ran. */
  readonly outcome: 'done' | 'retrying' | 'dead' | 'cancelled';
  /** When the run was due. */
  readonly runMs: number;
  readonly endedAtMs: number;
  readonly error?: string | undefined;
}

export const clockOf = ({ cron }: ScheduleRule): ClockName => (cron === undefined ? 'storeMs' : 'wallMs');
export const runIdOf = (name: string, dueMs: number): string => `${name}@${dueMs}`;

/** Returns the schedule and the time that a job's id names, if it has the form of a run's. */
export function runOfId(id: string): { readonly name: string; readonly runMs: number } | undefined {
  const [, name, time] = (id.includes('@') && /^(.+)@(\d{1,15})$/s.exec(id)) || [];
  return name === undefined ? undefined : { name, runMs: Number(time) };
}

/** Whether a job's time can be that of a run: the schedule has reached it, and within the last ten years. */
export function mayHaveRun(record: ScheduleRecord | undefined, runMs: number): boolean {
  if (record?.lastRunMs === undefined) return false;
  const { lastRunMs, reachedMs = 0 } = record;
  return runMs <= Math.max(lastRunMs, reachedMs) && runMs > lastRunMs - MAX_RUN_AGE_MS;
}

/** The key that orders a schedule by its next run. */
export const duePartsOf = (name: string, record: ScheduleRecord | undefined): Parts | undefined =>
  record?.nextRunMs === undefined ? undefined : ['due', clockOf(record), timeText(record.nextRunMs), name];

/** Returns undefined for a value that no queue has written. */
export function scheduleOf(value: unknown): ScheduleRecord | undefined {
  const { everyMs, cron, timeZone, nextRunMs, priority, payload, lastRunMs, reachedMs, gaps } =
    fieldsOf(value);
  if (payload === undefined) return undefined;
  const timeIn = (ms: unknown): number | undefined => wholeIn(ms, 0, 1e15 - 1);
  const isGap = (gap: unknown): gap is Gap =>
    Array.isArray(gap) && timeIn(gap[0]) !== undefined && timeIn(gap[1]) !== undefined;
  return {
    everyMs: wholeIn(everyMs, 1),
    cron: textIn(cron),
    timeZone: textIn(timeZone),
    nextRunMs: timeIn(nextRunMs),
    priority: wholeIn(priority, -MAX_PRIORITY, MAX_PRIORITY),
    payload,
    lastRunMs: timeIn(lastRunMs),
    reachedMs: timeIn(reachedMs),
    gaps: Array.isArray(gaps) ? gaps.slice(0, MAX_GAPS).filter(isGap) : undefined,
  };
}

export function runEndOf(value: unknown): RunEnd | undefined {
  const { outcome, runMs, endedAtMs, error } = fieldsOf(value);
  if (outcome !== 'done' && outcome !== 'retrying' && outcome !== 'dead' && outcome !== 'cancelled')
    return undefined;
  const end = { outcome, runMs: wholeIn(runMs, 0) ?? 0, endedAtMs: wholeIn(endedAtMs, 0) ?? 0 } as const;
  return typeof error === 'string' ? { ...end, error } : end;
}

/** Returns the first time of a pattern after a given one, or undefined if there is none. */
type Pattern = (afterMs: number | undefined) => number | undefined;

/** @throws KvError INVALID_ARGUMENT, also from the result */
function patternOf({ everyMs, cron, timeZone = 'UTC' }: ScheduleRule): Pattern {
  if (typeof cron !== 'string' || everyMs !== undefined)
    throw invalidArgument('a schedule takes either everyMs or cron');
  // The library takes a text with a colon for a date.
  if (cron.includes(':') || cron.length > MAX_CRON_LENGTH)
    throw invalidArgument(`cron is ${JSON.stringify(cron)}, allowed: a pattern such as "0 3 * * *"`);
  let parsed: Cron | undefined;
  return (afterMs) => {
    try {
      parsed ??= new Cron(cron, { timezone: timeZone });
      return afterMs === undefined ? undefined : parsed.nextRun(new Date(afterMs))?.getTime();
    } catch (error) {
      const subject = `cron ${JSON.stringify(cron)} in the time zone ${JSON.stringify(timeZone)}`;
      throw invalidArgument(`${subject} is not valid: ${messageOf(error)}`);
    }
  };
}

/**
 * Rejects a pattern whose `?` marks a dialect in which it means other times. The library reads `?` as `*`.
 * @throws KvError INVALID_ARGUMENT
 */
function checkDialect(cron: string): void {
  if (/^\s*(cron|rate)\(/.test(cron))
    throw invalidArgument('cron takes only the fields, without "cron(" and ")"; for "rate", use everyMs');
  if (!cron.includes('?')) return;
  const fields = cron.trim().split(/\s+/);
  const [second, minute, hour, , month, weekday = '', year] = fields.length > 5 ? fields : ['0', ...fields];
  const subject = `cron ${JSON.stringify(cron)}`;
  if ([second, minute, hour, month, year].join().includes('?'))
    throw invalidArgument(
      `${subject} has "?" outside the day and the weekday; six fields begin with seconds, so for a pattern of Amazon EventBridge, remove the year`,
    );
  if (/(^|[,+-])\d/.test(weekday))
    throw invalidArgument(
      `${subject} has the "?" of Quartz and EventBridge, where the weekday 1 is Sunday, but here it is Monday: write names, such as MON-FRI`,
    );
}

const intervalOf = ({ everyMs, cron }: ScheduleRule): number | undefined =>
  cron === undefined ? everyMs : undefined;
/** A schedule that release 0.4.0 has stored has only `lastRunMs`. */
const reachedOf = ({ reachedMs = 0, lastRunMs = 0 }: SchedulePosition): number =>
  Math.max(reachedMs, lastRunMs);

/**
 * Returns the gaps without the times before the schedule existed. Release 0.5.0 begins with a whole gap from
 * 0, which its runs may have cut into pieces.
 */
function gapsOf(
  { gaps = [], nextRunMs = Number.POSITIVE_INFINITY }: SchedulePosition,
  storeMs: number,
): readonly Gap[] {
  if (!gaps.some(([fromMs]) => fromMs === 0)) return gaps;
  const setMs = Math.max(0, ...gaps.map(([, toMs, isWhole]) => (isWhole ? toMs : 0)));
  const sinceMs = Math.min(setMs, storeMs, nextRunMs - 1);
  return gaps
    .filter(([, toMs]) => toMs > sinceMs)
    .map(([fromMs, ...rest]) => [Math.max(fromMs, sinceMs), ...rest]);
}

/** Returns the first time of a gap that lies after `afterMs`. */
function firstIn(after: Pattern, [fromMs, toMs, isWhole]: Gap, afterMs = 0): number | undefined {
  const startMs = Math.max(afterMs, fromMs);
  const firstMs = startMs < toMs ? after(startMs) : undefined;
  return ((isWhole ? firstMs : after(firstMs)) ?? Number.POSITIVE_INFINITY) <= toMs ? firstMs : undefined;
}

/** Returns the first time after `wallMs` that no run has stood for. */
function nextOfPattern(after: Pattern, position: SchedulePosition, wallMs: number): number | undefined {
  for (const gap of position.gaps?.toSorted(([a], [b]) => a - b) ?? []) {
    const nextMs = firstIn(after, gap, wallMs);
    if (nextMs !== undefined) return nextMs;
  }
  return after(Math.max(wallMs, reachedOf(position)));
}

/** Keeps the new gaps that hold a time, and of the others the one around the store's time and the longest. */
function keptGaps(after: Pattern, added: Gap[], others: readonly Gap[], storeMs: number): Gap[] | undefined {
  const worth = ([fromMs, toMs]: Gap): number =>
    fromMs <= storeMs && storeMs < toMs ? Number.MAX_SAFE_INTEGER : toMs - fromMs;
  const gaps = [
    ...added.filter((gap) => firstIn(after, gap) !== undefined),
    ...others.toSorted((a, b) => worth(b) - worth(a)),
  ];
  return gaps.length > 0 ? gaps.slice(0, MAX_GAPS) : undefined;
}

/**
 * Returns where a schedule stands once its due run has fired. An interval counts from the due time, so that
 * late runs do not shift it.
 * @throws KvError INVALID_ARGUMENT
 */
export function afterRun(
  record: ScheduleRecord,
  dueMs: number,
  { storeMs, wallMs }: Clocks,
): SchedulePosition {
  const everyMs = intervalOf(record);
  if (everyMs !== undefined)
    return { nextRunMs: dueMs + (Math.floor((storeMs - dueMs) / everyMs) + 1) * everyMs };
  const after = patternOf(record);
  // Release 0.4.0 does not note when a pattern was set.
  const reachedMs = reachedOf(record) || Math.min(dueMs - 1, storeMs);
  const [added, others]: [Gap[], Gap[]] = [[], []];
  // The run cuts its own time and the present one out of the gaps, and out of all that was not reached yet.
  const unreached: Gap = [reachedMs, Number.POSITIVE_INFINITY, true];
  for (const gap of [...gapsOf(record, storeMs), unreached]) {
    const [fromMs, toMs, isWhole = false] = gap;
    const isCutAt = (ms: number): boolean => fromMs < ms && ms <= toMs;
    const [hasDue, hasNow] = [isCutAt(dueMs), isCutAt(wallMs)];
    if (hasDue) added.push([fromMs, dueMs - 1, true]);
    if (hasDue || hasNow) added.push(hasNow ? [Math.max(fromMs, dueMs), wallMs] : [dueMs, toMs, isWhole]);
    if (gap === unreached) continue;
    if (hasNow) added.push([wallMs, toMs, isWhole]);
    else if (!hasDue) others.push(gap);
  }
  const position = { reachedMs: Math.max(reachedMs, wallMs), gaps: keptGaps(after, added, others, storeMs) };
  return { ...position, nextRunMs: nextOfPattern(after, position, wallMs) };
}

/**
 * Returns an earlier next run in two cases:
 * - An interval's next run is more than one interval away, because its writer's clock was ahead.
 * - The wall clock has gone back to times that a pattern has skipped.
 * @throws KvError INVALID_ARGUMENT
 */
export function rewoundRunMs(record: ScheduleRecord, { storeMs, wallMs }: Clocks): number | undefined {
  const latestMs = storeMs + (intervalOf(record) ?? Number.POSITIVE_INFINITY);
  if ((record.nextRunMs ?? 0) > latestMs + CLOCK_TOLERANCE_MS) return latestMs;
  const gaps = gapsOf(record, storeMs);
  if (record.cron === undefined || !gaps.some(([, toMs]) => wallMs < toMs)) return undefined;
  const nextMs = nextOfPattern(patternOf(record), { ...record, gaps }, wallMs) ?? Number.POSITIVE_INFINITY;
  return nextMs < (record.nextRunMs ?? Number.POSITIVE_INFINITY) ? nextMs : undefined;
}

/**
 * Returns `dueMs`, unless a wall clock that was behind has chosen it and is right again. A later run stands
 * for such a time, so the schedule resumes where it was.
 * @throws KvError INVALID_ARGUMENT
 */
export function correctedRunMs(
  record: ScheduleRecord,
  dueMs: number,
  { storeMs, wallMs }: Clocks,
): number | undefined {
  const { cron, gaps = [], lastRunMs = 0 } = record;
  const reachedMs = reachedOf(record);
  const isBehind = wallMs < Math.max(reachedMs, storeMs - CLOCK_TOLERANCE_MS);
  if (cron === undefined || isBehind || wallMs - dueMs <= CLOCK_TOLERANCE_MS) return dueMs;
  const gap = gaps.find(
    ([fromMs, toMs, isWhole]) => fromMs < dueMs && dueMs < toMs && (!isWhole || dueMs < lastRunMs),
  );
  if (gap === undefined) return dueMs;
  const after = patternOf(record);
  if (firstIn(after, gap, wallMs) !== undefined) return dueMs;
  return after(Math.max(reachedMs, gap[1] - 1));
}

/**
 * Whether a pattern leaves out its next time, because the wall clock is far behind an earlier reading.
 * @throws KvError INVALID_ARGUMENT
 */
export function waitsForClock(record: ScheduleRecord, wallMs: number): boolean {
  const { cron, nextRunMs = 0 } = record;
  if (cron === undefined || wallMs >= reachedOf(record) - CLOCK_TOLERANCE_MS) return false;
  return nextRunMs > reachedOf(record) && (patternOf(record)(wallMs) ?? nextRunMs) < nextRunMs;
}

export const isSameRule = (a: ScheduleRule, b: ScheduleRule): boolean =>
  a.everyMs === b.everyMs && a.cron === b.cron && (a.timeZone ?? 'UTC') === (b.timeZone ?? 'UTC');

/**
 * Returns what a new or changed rule remembers. The times between the two clocks become a gap, because
 * either may be wrong.
 * @throws KvError INVALID_ARGUMENT
 */
export function positionUnder(
  rule: ScheduleRule,
  old: ScheduleRecord | undefined,
  { storeMs, wallMs }: Clocks,
): SchedulePosition {
  const { lastRunMs, reachedMs } = old ?? {};
  // A gap that ends after `reachedMs` ends at a time of the old pattern.
  const gaps = old?.gaps && gapsOf(old, storeMs).filter(([, toMs]) => toMs <= reachedOf(old));
  if (intervalOf(rule) !== undefined) return { lastRunMs, reachedMs, gaps };
  // The last run of an interval has a time of the store clock, which stands for no date.
  const fromMs = old?.cron === undefined ? (reachedMs ?? 0) : reachedOf(old);
  const toMs = Math.max(fromMs, wallMs, lastRunMs ?? 0);
  const after = patternOf(rule);
  const setMs = Math.max(fromMs, Math.min(storeMs, wallMs));
  const added: Gap[] = [[setMs, toMs, true]];
  if (old?.nextRunMs !== undefined && fromMs > 0) {
    // Both clocks may be ahead. The runs of the old rule stand for the times up to the change.
    const dueMs = old.nextRunMs + (old.cron === undefined ? wallMs - storeMs : 0);
    added.push([dueMs <= wallMs ? Math.max(fromMs, dueMs) : fromMs, setMs]);
  }
  // If the wall clock turns out to be behind, the first run by the store clock stands for the earlier times.
  const firstMs = storeMs - toMs > CLOCK_TOLERANCE_MS ? after(storeMs) : undefined;
  if (firstMs !== undefined) added.push([toMs, firstMs]);
  const kept = keptGaps(after, added, gaps ?? [], storeMs);
  return { lastRunMs, reachedMs: toMs, gaps: kept };
}

/**
 * Returns the next run under a new or changed rule. A run that is due stays, and a changed interval counts
 * from the start of the present one.
 * @throws KvError INVALID_ARGUMENT
 */
export function nextRunUnder(rule: ScheduleRule, old: ScheduleRecord | undefined, now: Clocks): number {
  if (rule.cron !== undefined) checkDialect(rule.cron);
  const everyMs = intervalOf(rule);
  const nowMs = now[clockOf(rule)];
  const position = positionUnder(rule, old, now);
  const firstMs = everyMs === undefined ? nextOfPattern(patternOf(rule), position, nowMs) : nowMs + everyMs;
  if (firstMs === undefined) throw invalidArgument(`cron ${JSON.stringify(rule.cron)} never fires`);
  if (old?.nextRunMs === undefined) return firstMs;
  const leftMs = old.nextRunMs - now[clockOf(old)];
  if (leftMs <= 0) return nowMs + leftMs;
  if (everyMs === undefined) return firstMs;
  const oldMs = intervalOf(old);
  if (oldMs !== undefined) return Math.max(nowMs, old.nextRunMs - oldMs + everyMs);
  // A pattern's present interval began with its last run. Without one, its first run stays.
  const restMs = old.lastRunMs === undefined ? leftMs : old.lastRunMs + everyMs - now.wallMs;
  return Math.min(firstMs, nowMs + Math.max(0, restMs));
}
