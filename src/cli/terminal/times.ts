/** Reports how a TTL argument was interpreted. */
import { formatDuration } from '../../foundation/durations.ts';
import { note } from './output.ts';

const SECOND_MS = 1_000;

/** Prints the TTL, with a hint if a small bare number was probably meant as seconds. */
export function reportTtl(what: string, ttlMs: number, input: string): void {
  const hint = ttlMs < SECOND_MS && /^\s*\d+\s*$/.test(input) ? `; for seconds write ${input.trim()}s` : '';
  note(`${what} ${formatDuration(ttlMs)}${hint}`);
}
