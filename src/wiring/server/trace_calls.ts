/**
 * Records a span for each call in a sampled trace. A write gets a child span per stage: queueing, local log
 * append, commit and apply.
 *
 * Invariants:
 * - An untraced call costs only one check of its options.
 * - Spans never contain user names, keys or values.
 */
import { outcomeCode } from '../../foundation/errors.ts';
import type { Attributes, Tracer } from '../../foundation/observability/tracing/tracer.ts';
import type { Middleware, ServiceCall } from '../../service/pipeline.ts';
import { traceStages } from '../../service/trace_stages.ts';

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
