/** Parses the limits of a log's retention, as REST and the command line take them. */

import { invalidArgument } from '../foundation/errors.ts';
import { parseDurationMs } from '../foundation/wording/durations.ts';

export const UNLIMITED = 'unlimited';

/** @throws KvError INVALID_ARGUMENT */
export const parseKeepMs = (name: string, text: string): number =>
  text === UNLIMITED ? Number.POSITIVE_INFINITY : parseDurationMs(name, text);

/** @throws KvError INVALID_ARGUMENT */
export function parseMaxEntries(name: string, text: string): number {
  if (text === UNLIMITED) return Number.POSITIVE_INFINITY;
  if (/^[1-9]\d{0,14}$/.test(text)) return Number(text);
  throw invalidArgument(
    `${name} is ${JSON.stringify(text)}, allowed: a whole number from 1, or ${UNLIMITED}`,
  );
}
