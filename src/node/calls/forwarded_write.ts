/** Traces a forwarded write in a local span, as a child of the forwarding node's span. */
import { outcomeCode } from '../../foundation/errors.ts';
import type { TraceContext, Tracer } from '../../foundation/observability/tracing/tracer.ts';
import type { Clock } from '../../foundation/ports.ts';
import type { CommandResult } from '../../kv/model/command.ts';
import type { CallOptions } from '../../service/service.ts';
import { traceStages } from '../../service/trace_stages.ts';

export interface TracingNode {
  readonly tracer: Tracer | undefined;
  readonly clock: Clock;
  readonly nodeId: number;
}

export async function tracedWrite(
  { tracer, clock, nodeId }: TracingNode,
  trace: TraceContext,
  timeoutMs: number,
  write: (options: CallOptions) => Promise<CommandResult>,
): Promise<CommandResult> {
  const startMs = clock.monotonicMs();
  const node = { 'db.system.name': 'kvorum', 'kvorum.node.id': nodeId };
  const span = tracer?.start('kvorum/forwardedWrite', {
    ...{ kind: 'server', parent: trace, startMs },
    attributes: { ...node, 'rpc.system.name': 'kvorum', 'rpc.method': 'kvorum/forwardedWrite' },
  });
  const options: CallOptions = { timeoutMs, request: { trace, span } };
  const end = (error: unknown, result: unknown): void => {
    if (tracer === undefined || span === undefined) return;
    const endMs = clock.monotonicMs();
    if (options.stages !== undefined) traceStages(tracer, span, options.stages, endMs, node);
    const code = outcomeCode(error, result);
    span.end(code === 'OK' ? undefined : code, endMs);
  };
  try {
    const result = await write(options);
    end(undefined, result);
    return result;
  } catch (error) {
    end(error, undefined);
    throw error;
  }
}
