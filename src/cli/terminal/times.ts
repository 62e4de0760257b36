/** Says what a time to live was taken for. */
import { shownTime } from '../../foundation/durations.ts';
import { note } from './output.ts';

const SECOND_MS = 1_000;

/** Doubts one that was hardly meant. */
export function tellTtl(what: string, ttlMs: number, typed: string): void {
  const doubt = ttlMs < SECOND_MS && /^\s*\d+\s*$/.test(typed) ? `; for seconds write ${typed.trim()}s` : '';
  note(`${what} ${shownTime(ttlMs)}${doubt}`);
}
