/** Reports how a TTL argument was interpreted. */
import { shownTime } from '../../foundation/durations.ts';
import { note } from './output.ts';

const SECOND_MS = 1_000;

/** Prints the TTL, with a hint if a small bare number was probably meant as seconds. */
export function tellTtl(what: string, ttlMs: number, typed: string): void {
  const doubt = ttlMs < SECOND_MS && /^\s*\d+\s*$/.test(typed) ? `; for seconds write ${typed.trim()}s` : '';
  note(`${what} ${shownTime(ttlMs)}${doubt}`);
}
