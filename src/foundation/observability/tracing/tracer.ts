/**
 * The store's tracing interface. otel_tracer.ts implements it with OpenTelemetry; the rest of the store
 * depends only on these types.
 *
 * Invariants:
 * - Without a tracer, tracing makes no calls and no allocations.
 * - A server starts spans only for requests that carry a sampled context.
 */

/** Identifies a span within a trace, in the form propagated between processes (W3C Trace Context). */
export interface TraceContext {
  readonly traceparent: string;
  readonly tracestate?: string | undefined;
}

/** `client` is an outgoing call, `server` an incoming call, and `internal` work done on behalf of either. */
export type SpanKind = 'client' | 'server' | 'internal';

export type Attributes = Readonly<Record<string, string | number | boolean>>;

export interface SpanOptions {
  readonly kind: SpanKind;
  /** The parent span. Default: the tracing library's active context. */
  readonly parent?: TraceContext | undefined;
  /** The start time on the process's monotonic clock. Default: now. */
  readonly startMs?: number | undefined;
  readonly attributes?: Attributes | undefined;
}

export interface Span {
  /** The parent context for child spans, in this process or another. */
  readonly context: TraceContext;
  set(attributes: Attributes): void;
  /**
   * Ends the span. Call it once.
   * @param failure The error code, if the work failed.
   * @param endMs The end time, on the same clock as `startMs`. Default: now.
   */
  end(failure?: string, endMs?: number): void;
}

export interface Tracer {
  /** Whether client spans include the requested keys. Default: false, so no key appears in traces. */
  readonly keys?: boolean | undefined;
  /**
   * Starts a span. Returns undefined if the trace is not sampled, so there is nothing to record or propagate.
   */
  start(name: string, options: SpanOptions): Span | undefined;
}
