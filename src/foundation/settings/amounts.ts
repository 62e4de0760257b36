/** Parses and formats numeric settings with units, such as `64MB`, `5s` or `10000`. */

import { KvError } from '../errors.ts';
import { parseDurationMs } from '../wording/durations.ts';

const SIZE = /^(\d+(?:\.\d+)?)\s*([kmgt])i?b?$/i;
const SIZES = [
  ['GiB', 1024 ** 3],
  ['MiB', 1024 ** 2],
  ['KiB', 1024],
] as const;
const TIMES = [
  ['d', 86_400_000],
  ['h', 3_600_000],
  ['m', 60_000],
  ['s', 1_000],
  ['ms', 1],
] as const;

/**
 * Parses a size, duration or integer, depending on the setting's name. Returns non-numeric text unchanged.
 * @throws KvError INVALID_ARGUMENT for an invalid duration
 */
function parseAmount(name: string, text: string): number | string {
  const [, digits, unit] = name.includes('Bytes') ? (SIZE.exec(text.trim()) ?? []) : [];
  // All size units are powers of 1,024, so M, MB and MiB are equal.
  if (digits !== undefined)
    return Math.round(Number(digits) * 1_024 ** ('kmgt'.indexOf(unit!.toLowerCase()) + 1));
  if (name.endsWith('Ms')) return parseDurationMs(name, text, 0);
  return /^\d+$/.test(text.trim()) ? Number(text) : text;
}

/** @throws KvError INVALID_ARGUMENT */
export function parseSizeBytes(flag: string, text: string, minBytes = 1): number {
  const bytes = parseAmount('sizeBytes', text);
  if (typeof bytes === 'number' && bytes >= minBytes && Number.isSafeInteger(bytes)) return bytes;
  const message = `${flag} is ${JSON.stringify(text)}, allowed: a size such as 1000, 64K, 64MB or 2G`;
  throw new KvError('INVALID_ARGUMENT', message);
}

/** Whether a numeric setting is a size or a duration. */
export const takesUnit = (name: string): boolean => name.includes('Bytes') || name.endsWith('Ms');

/**
 * Parses the text of a numeric setting. Returns non-numeric text unchanged, unless the setting takes a unit.
 * @throws KvError CONFIG_INVALID
 */
export function parseNumericSetting(section: string, name: string, text: string): number | string {
  try {
    return name.includes('Bytes') ? parseSizeBytes(name, text, 0) : parseAmount(name, text);
  } catch (error) {
    if (!(error instanceof KvError)) throw error;
    const details = { setting: `${section}.${name}` };
    throw new KvError('CONFIG_INVALID', `${section}.${error.message}`, { details });
  }
}

/** Uses the largest unit that represents the value exactly, so the text parses back to the same number. */
export function formatAmount(name: string, value: number): string {
  const units = name.includes('Bytes') ? SIZES : name.endsWith('Ms') ? TIMES : [];
  const unit = value === 0 ? undefined : units.find(([, size]) => value % size === 0);
  return unit === undefined ? String(value) : `${value / unit[1]}${unit[0]}`;
}
