/**
 * Logs each call that takes longer than `log.slowCallMs`, with a breakdown of its time.
 *
 * Invariants:
 * - The log lines are rate-limited and never contain keys or values.
 * - A fast call causes no allocation.
 */
import { KvError } from '../../foundation/errors.ts';
import type { BoundedWarnings } from '../../foundation/observability/bounded_warnings.ts';
import type { Middleware, ServiceCall } from '../../service/pipeline.ts';
import type { NodeSummary } from '../../service/service.ts';
import { stageTimes } from '../../service/write_stages.ts';

export interface SlowCallsOptions {
  /** The duration at which a call counts as slow. */
  readonly slowMs: number;
  readonly warnings: BoundedWarnings;
  readonly summary: () => Pick<NodeSummary, 'leader' | 'nodeId'>;
}

export class SlowCalls implements Middleware {
  readonly #options: SlowCallsOptions;

  constructor(options: SlowCallsOptions) {
    this.#options = options;
  }

  end(call: ServiceCall, tookMs: number, error: unknown): void {
    if (tookMs < this.#options.slowMs) return;
    const { operation, caller, context, identity } = call;
    this.#options.warnings.warn('a call was slow', {
      operation,
      tookMs: Math.round(tookMs),
      ...this.#timeBreakdown(call, tookMs),
      ...(error === undefined ? {} : { result: error instanceof KvError ? error.code : 'INTERNAL' }),
      ...(context?.id === undefined ? {} : { requestId: context.id }),
      ...(context?.trace === undefined ? {} : { traceId: context.trace.traceparent.split('-')[1] }),
      ...(identity === undefined || identity.user === '' ? {} : { user: identity.user }),
      ...(caller === undefined ? {} : { door: caller.door, address: caller.address }),
    });
  }

  #timeBreakdown({ operation, startedMs, stages }: ServiceCall, tookMs: number): Record<string, number> {
    if (stages === undefined) {
      const { leader, nodeId } = this.#options.summary();
      // For a forwarded write, name the leader, whose log has the stage timings.
      return operation === 'write' && leader !== 0 && leader !== nodeId ? { leader } : {};
    }
    const endMs = startedMs + tookMs;
    const beforeMs = Math.round(stages.queuedMs - startedMs);
    const times: Record<string, number> = beforeMs > 0 ? { checkMs: beforeMs } : {};
    Object.assign(times, stageTimes(stages, endMs));
    if (stages.appliedMs !== 0) times['answerMs'] = Math.round(endMs - stages.appliedMs);
    return times;
  }
}
