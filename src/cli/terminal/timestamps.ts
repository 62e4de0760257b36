/** Parses user-entered times: `2026-12-18T10:00Z`, `10:00+01:00`, `2h ago`, `now`, or Unix milliseconds. */

import { KvError } from '../../foundation/errors.ts';
import { parseDurationMs } from '../../foundation/wording/durations.ts';

const DATE =
  /^(?:(\d{4})-(\d{1,2})-(\d{1,2})(?:[t\s]+|$))?(?:(\d{1,2}):(\d{2})(?::(\d{2})(?:[.,](\d{1,3})\d*)?)?)?\s*(z|utc|gmt|[+-]\d{2}(?::?\d{2})?)?$/i;
const RELATIVE_TIME_PATTERN = /^(\d+(?:\.\d+)?)\s*([a-z]*?)\s*(ago)?$/i;
const LONG_UNITS: Readonly<Record<string, string>> = {
  sec: 's',
  secs: 's',
  second: 's',
  seconds: 's',
  mins: 'm',
  minute: 'm',
  minutes: 'm',
  hour: 'h',
  hours: 'h',
  day: 'd',
  days: 'd',
};
/** A smaller bare number may be a revision, Unix seconds or a date such as 202612181000. */
const MIN_EPOCH_MS = 1e12;
const MAX_OFFSET_MINUTES = 14 * 60;

/**
 * Returns the Unix time in milliseconds.
 * @throws KvError INVALID_ARGUMENT if the time is malformed, ambiguous or in the future
 */
export function parseTimestamp(name: string, text: string, nowMs: number): number {
  const input = text.trim();
  const moment =
    input.toLowerCase() === 'now'
      ? nowMs
      : (parseDate(name, input, nowMs) ?? parseRelativeTime(name, input, nowMs));
  if (moment === undefined) throw invalidTimeError(name, text);
  if (moment <= nowMs) return moment;
  const isoTime = `${new Date(moment).toISOString()}`;
  throw new KvError(
    'INVALID_ARGUMENT',
    `${name} is ${JSON.stringify(text)}, which is in the future (${isoTime})`,
  );
}

function invalidTimeError(name: string, text: string): KvError {
  const allowed = '2026-12-18T10:00Z, 10:00+01:00, "2h ago" or now';
  return new KvError(
    'INVALID_ARGUMENT',
    `${name} is ${JSON.stringify(text)}, allowed: a time such as ${allowed}`,
  );
}

function parseRelativeTime(name: string, input: string, nowMs: number): number | undefined {
  const [, digits = '', unit = '', ago] = RELATIVE_TIME_PATTERN.exec(input) ?? [];
  if (digits === '') return undefined;
  if (unit === '') {
    const moment = Number(digits);
    return ago === undefined && Number.isSafeInteger(moment) && moment >= MIN_EPOCH_MS ? moment : undefined;
  }
  return nowMs - parseDurationMs(name, `${digits}${LONG_UNITS[unit.toLowerCase()] ?? unit}`, 0);
}

/**
 * Returns undefined if the text is not a valid date or time of day.
 * @throws KvError INVALID_ARGUMENT if it has no zone
 */
function parseDate(name: string, input: string, nowMs: number): number | undefined {
  const match = DATE.exec(input);
  if (match === null || (match[1] === undefined && match[4] === undefined)) return undefined;
  const offsetMinutes = zoneOffsetMinutes(match[8] ?? '');
  // Today's date in the specified time zone.
  const today = new Date(nowMs + offsetMinutes * 60_000);
  const [year, month, day] =
    match[1] !== undefined
      ? [Number(match[1]), Number(match[2]), Number(match[3])]
      : [today.getUTCFullYear(), today.getUTCMonth() + 1, today.getUTCDate()];
  const [hour, minute, second] = [match[4], match[5], match[6]].map((part) => Number(part ?? 0)) as [
    number,
    number,
    number,
  ];
  const ms = Number((match[7] ?? '').padEnd(3, '0'));
  const isValidDate =
    month >= 1 && month <= 12 && day >= 1 && day <= new Date(Date.UTC(year, month, 0)).getUTCDate();
  if (!isValidDate || hour > 23 || minute > 59 || second > 59) return undefined;
  const asUtcMs = Date.UTC(year, month - 1, day, hour, minute, second, ms);
  if (match[8] === undefined) {
    const time = match[4] === undefined ? `${input}T00:00` : input;
    throw new KvError(
      'INVALID_ARGUMENT',
      `${name} is ${JSON.stringify(input)} and needs a time zone: write "${time}Z" for UTC, or an offset as in "${time}+01:00"`,
    );
  }
  return Math.abs(offsetMinutes) > MAX_OFFSET_MINUTES ? undefined : asUtcMs - offsetMinutes * 60_000;
}

function zoneOffsetMinutes(zone: string): number {
  const [, sign, hours, minutes] = /^([+-])(\d{2}):?(\d{2})?$/.exec(zone) ?? [];
  if (sign === undefined) return 0;
  return (sign === '-' ? -1 : 1) * (Number(hours) * 60 + Number(minutes ?? 0));
}
