/**
 * Per-request metadata: the request id and trace context. Allocated only for requests that have at least one
 * of them.
 */
import type { Span, TraceContext } from '../foundation/observability/tracing/tracer.ts';

export interface RequestContext {
  /** Appears in log lines about the request and in the `x-request-id` response header. */
  readonly id?: string | undefined;
  /** The sampled trace context that arrived with the request. */
  readonly trace?: TraceContext | undefined;
  /**
   * The request's server span, once started (trace_calls.ts). It is the parent of this node's other spans for
   * the request.
   */
  span?: Span | undefined;
}
