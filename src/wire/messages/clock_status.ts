/** A node's view of the store clock, carried in the metrics of its status. */
import { formatDuration } from '../../foundation/wording/durations.ts';
import type { NodeStatus } from './messages.ts';

/** Clocks that differ by more than this disagree. */
export const MAX_CLOCK_OFFSET_MS = 2_000;

export interface ClockStatus {
  /** The store time. */
  readonly timeMs: number;
  /** The store time minus the node's wall clock. */
  readonly offsetMs: number;
  /** Whether the two clocks disagree. No wall-clock time can then be mapped to a revision. */
  readonly isOff: boolean;
  /** When the store clock last came back to the wall clock, or 0. Earlier times cannot be mapped either. */
  readonly reliableFromMs: number;
}

export const clockMetrics = (clock: ClockStatus): Record<string, number> => ({
  clock_time_ms: clock.timeMs,
  clock_offset_ms: clock.offsetMs,
  clock_is_off: Number(clock.isOff),
  clock_reliable_from_ms: clock.reliableFromMs,
});

export function clockStatusOf({ metrics }: NodeStatus): ClockStatus | undefined {
  const timeMs = metrics['clock_time_ms'];
  if (timeMs === undefined) return undefined;
  return {
    timeMs,
    offsetMs: metrics['clock_offset_ms'] ?? 0,
    isOff: metrics['clock_is_off'] === 1,
    reliableFromMs: metrics['clock_reliable_from_ms'] ?? 0,
  };
}

/**
 * Returns the least offset of the store time from the caller's wall clock, which showed `sentMs` before the
 * request and `receivedMs` after it.
 */
export function offsetFromCaller({ timeMs }: ClockStatus, sentMs: number, receivedMs: number): number {
  return timeMs - Math.min(Math.max(timeMs, sentMs), receivedMs);
}

/** Returns text such as `the store clock is 2 h ahead of CLOCK`. */
export function offsetText(offsetMs: number, clock: string): string {
  const amount = formatDuration(Math.round(Math.abs(offsetMs) / 1_000) * 1_000);
  return `the store clock is ${amount} ${offsetMs > 0 ? 'ahead of' : 'behind'} ${clock}`;
}
