/**
 * Reports per-stage timings of slow or traced writes. Every write records its timestamps as plain numbers
 * (proposals.ts). A `WriteStages` object is allocated only if the write is slow or traced.
 *
 * Invariant: a slow write that arrived through a door is logged by that door (server/slow_calls.ts).
 * Forwarded, embedded and internal writes are logged here.
 */
import type { BoundedWarnings } from '../../foundation/observability/bounded_warnings.ts';
import type { CallOptions } from '../../service/service.ts';
import { stageTimes, type WriteStages } from '../../service/write_stages.ts';

export class SlowWrites {
  readonly #slowMs: number;
  readonly #warnings: BoundedWarnings;

  /** @param slowMs The duration at which a write counts as slow. 0 disables the check. */
  constructor(slowMs: number, warnings: BoundedWarnings) {
    this.#slowMs = slowMs === 0 ? Number.POSITIVE_INFINITY : slowMs;
    this.#warnings = warnings;
  }

  /** Returns whether a finished write was slow or traced, so that its stage timings are needed. */
  needsTimings(call: CallOptions | undefined, queuedMs: number, endedMs: number): boolean {
    return endedMs - queuedMs >= this.#slowMs || call?.request?.span !== undefined;
  }

  report(call: CallOptions | undefined, stages: WriteStages, endedMs: number): void {
    // Options without a caller or request context may be shared by many calls, so do not mutate them.
    if (call?.caller !== undefined || call?.request !== undefined) call.stages = stages;
    if (call?.caller !== undefined || endedMs - stages.queuedMs < this.#slowMs) return;
    this.#warnings.warn('a write was slow', {
      tookMs: Math.round(endedMs - stages.queuedMs),
      ...stageTimes(stages, endedMs),
    });
  }
}
