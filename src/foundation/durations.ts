/** Parses and formats durations such as `5s`, `1.5h` and `500ms`. A bare number means milliseconds. */
import { KvError } from './errors.ts';
import { Warnings } from './warnings.ts';

export const DAY_MS = 86_400_000;
const UNITS = { ms: 1, s: 1_000, m: 60_000, min: 60_000, h: 3_600_000, d: DAY_MS } as const;
const DURATION = /^(\d+(?:\.\d+)?)\s*(ms|s|m|min|h|d)?$/i;
const warnings = new Warnings('KVORUM_AMBIGUOUS_TIME');
const DISPLAY_UNITS = [
  ['d', UNITS.d],
  ['h', UNITS.h],
  ['min', UNITS.min],
  ['s', UNITS.s],
] as const;

/**
 * Parses a duration and rounds it to whole milliseconds, but never to 0, which often means "off".
 * @throws KvError INVALID_ARGUMENT
 */
export function parseDurationMs(name: string, text: string, minMs = 1): number {
  const [, digits = '', unit = 'ms'] = DURATION.exec(text.trim()) ?? [];
  if (unit === 'M')
    warnings.warnOnce(name, `${name} is read as minutes: write ${digits}m, or days for months`);
  const exactMs = Number(digits) * UNITS[unit.toLowerCase() as keyof typeof UNITS];
  const value = exactMs > 0 ? Math.max(1, Math.round(exactMs)) : 0;
  if (digits !== '' && Number.isSafeInteger(value) && value >= minMs) return value;
  throw new KvError(
    'INVALID_ARGUMENT',
    `${name} is ${JSON.stringify(text)}, allowed: a time such as 500ms, 5s, 10m or 2h${minMs > 0 ? '' : ', or 0'}`,
  );
}

/**
 * For a duration that decides which backups are deleted or restored.
 * @throws KvError INVALID_ARGUMENT
 */
export function rejectMonths(name: string, text: string): void {
  const [, digits, unit] = DURATION.exec(text.trim()) ?? [];
  if (unit === 'M')
    throw new KvError(
      'INVALID_ARGUMENT',
      `${name} is ${JSON.stringify(text)}, which can mean minutes or months: write ${digits}m or ${Number(digits) * 30}d`,
    );
}

/**
 * Parses a duration after which backups are deleted. A bare number below one day is rejected, because it may
 * be meant as days or seconds.
 * @throws KvError INVALID_ARGUMENT
 */
export function parseRetentionMs(name: string, text: string): number {
  const [, digits, unit] = DURATION.exec(text.trim()) ?? [];
  rejectMonths(name, text);
  if (digits === undefined || unit !== undefined || Number(digits) >= UNITS.d)
    return parseDurationMs(name, text);
  throw new KvError(
    'INVALID_ARGUMENT',
    `${name} is ${JSON.stringify(text)} and needs a unit, such as ${digits}d or ${digits}h`,
  );
}

/** Formats a duration exactly, omitting zero units: `5 s`, `1 h 30 min`. */
export function formatDuration(ms: number): string {
  const parts: string[] = [];
  let left = ms;
  for (const [unit, size] of DISPLAY_UNITS) {
    const count = Math.floor(left / size);
    if (count > 0) parts.push(`${count} ${unit}`);
    left -= count * size;
  }
  if (left > 0 || parts.length === 0) parts.push(`${left} ms`);
  return parts.join(' ');
}
