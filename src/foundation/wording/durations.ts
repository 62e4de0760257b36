/** Parses and formats durations such as `5s`, `1.5h` and `500ms`. */
import { invalidArgument } from '../errors.ts';
import { refuseTimestamp } from './mistaken_timestamp.ts';

export const DAY_MS = 86_400_000;
const UNITS = { ms: 1, s: 1_000, m: 60_000, min: 60_000, h: 3_600_000, d: DAY_MS } as const;
const DURATION = /^(\d+(?:\.\d+)?)\s*(ms|s|m|min|h|d)?$/i;
const DISPLAY_UNITS = [
  ['d', UNITS.d],
  ['h', UNITS.h],
  ['min', UNITS.min],
  ['s', UNITS.s],
] as const;

/**
 * Parses a duration and rounds it to whole milliseconds, but never to 0, which often means "off". A number
 * other than 0 needs a unit, unless `name` ends in `Ms`.
 * @throws KvError INVALID_ARGUMENT
 */
export function parseDurationMs(name: string, text: string, minMs = 1): number {
  const [, digits = '', unit] = DURATION.exec(text.trim()) ?? [];
  const given = `${name} is ${JSON.stringify(text)}`;
  if (unit === 'M')
    throw invalidArgument(
      `${given}, which can mean minutes or months: write ${digits}m or ${Number(digits) * 30}d`,
    );
  if (unit === undefined && Number(digits) > 0 && !name.endsWith('Ms'))
    throw invalidArgument(`${given} and needs a unit: write ${digits}s or ${digits}ms, or use m, h or d`);
  const unitMs = UNITS[(unit ?? 'ms').toLowerCase() as keyof typeof UNITS];
  const exactMs = Number(digits) * unitMs;
  const value = exactMs > 0 ? Math.max(1, Math.round(exactMs)) : 0;
  if (digits === '' || !Number.isSafeInteger(value) || value < minMs)
    throw invalidArgument(
      `${given}, allowed: a time such as 500ms, 5s, 10m or 2h${minMs > 0 ? '' : ', or 0'}`,
    );
  if (unitMs <= UNITS.s) refuseTimestamp(name, value);
  return value;
}

/** Rounds positive milliseconds up, so that no fraction becomes 0. Leaves any other value to its check. */
export const roundedUpMs = <T>(ms: T): T | number => (typeof ms === 'number' && ms > 0 ? Math.ceil(ms) : ms);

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
