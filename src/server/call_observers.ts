/** The middleware that logs slow calls and records spans for traced calls. */

import { KvError, outcomeCode } from '../foundation/errors.ts';
import type { BoundedWarnings } from '../foundation/observability/logger.ts';
import type { Attributes, Tracer } from '../foundation/observability/tracing/tracer.ts';
import type { Middleware, ServiceCall } from '../service/pipeline.ts';
import type { NodeSummary } from '../service/service.ts';
import { stageTimes, traceStages } from '../service/write_stages.ts';

/**
 * Logs each call that takes longer than `log.slowCallMs`, with a breakdown of its time.
 *
 * Invariants:
 * - The log lines are rate-limited and never contain keys or values.
 * - A fast call causes no allocation.
 */
export class SlowCalls implements Middleware {
  readonly #slowMs: number;
  readonly #warnings: BoundedWarnings;
  readonly #summary: () => Pick<NodeSummary, 'leader' | 'nodeId'>;

  constructor(
    slowMs: number,
    warnings: BoundedWarnings,
    summary: () => Pick<NodeSummary, 'leader' | 'nodeId'>,
  ) {
    this.#slowMs = slowMs;
    this.#warnings = warnings;
    this.#summary = summary;
  }

  end(call: ServiceCall, tookMs: number, error: unknown): void {
    if (tookMs < this.#slowMs) return;
    const { operation, caller, context, identity } = call;
    // An idle worker, a replica, a backup or the poll of a reclaim waits on purpose.
    const isLongPoll = operation === 'work' || operation === 'archiveLog';
    if (operation === 'reclaimMember') return;
    if (isLongPoll && tookMs < this.#slowMs + (call.request as { readonly waitMs: number }).waitMs) return;
    this.#warnings.warn('slow call', {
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
      const { leader, nodeId } = this.#summary();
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

/**
 * Records a span for each call in a sampled trace. A write gets a child span per stage: queueing, local log
 * append, commit and apply.
 *
 * Invariants:
 * - An untraced call costs only one check of its options.
 * - Spans never contain user names, keys or values.
 */
export class TraceCalls implements Middleware {
  readonly #tracer: Tracer;
  readonly #nodeAttributes: Attributes;

  constructor(tracer: Tracer, nodeId: number) {
    this.#tracer = tracer;
    this.#nodeAttributes = { 'db.system.name': 'kvorum', 'kvorum.node.id': nodeId };
  }

  begin(call: ServiceCall): void {
    const { context } = call;
    if (context?.trace === undefined) return;
    const { operation, caller, startedMs } = call;
    const rpc = caller?.door === 'grpc' ? 'grpc' : 'kvorum';
    const span = this.#tracer.start(`kvorum/${operation}`, {
      kind: 'server',
      parent: context.trace,
      startMs: startedMs,
      attributes: {
        ...this.#nodeAttributes,
        'db.operation.name': operation,
        'rpc.system.name': rpc,
        'rpc.method': `kvorum/${operation}`,
        ...(caller === undefined ? {} : { 'kvorum.door': caller.door }),
        ...(caller?.address === undefined ? {} : { 'network.peer.address': caller.address }),
        ...(context.id === undefined ? {} : { 'kvorum.request.id': context.id }),
      },
    });
    call.span = context.span = span;
  }

  end(call: ServiceCall, tookMs: number, error: unknown, answer: unknown): void {
    const { span, stages, startedMs } = call;
    if (span === undefined) return;
    const endMs = startedMs + tookMs;
    if (stages !== undefined) traceStages(this.#tracer, span, stages, endMs, this.#nodeAttributes);
    const code = outcomeCode(error, answer);
    span.end(code === 'OK' ? undefined : code, endMs);
  }
}
