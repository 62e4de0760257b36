/**
 * The store's tracing interface. otel_tracer.ts implements it with OpenTelemetry; the rest of the store
 * depends only on this file.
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

/** The named values that describe a span. */
export type Attributes = Readonly<Record<string, string | number | boolean>>;

/** The options of `Tracer.start`. */
export interface SpanOptions {
  readonly kind: SpanKind;
  /** The parent span. Default: the tracing library's active context. */
  readonly parent?: TraceContext | undefined;
  /** The start time on the process's monotonic clock. Default: now. */
  readonly startMs?: number | undefined;
  readonly attributes?: Attributes | undefined;
}

/** A timed piece of work in a trace, as `Tracer.start` returns it. */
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

/** What the `tracer` option of `open`, `connect` and `startServer` takes. `tracing()` creates one. */
export interface Tracer {
  /** Whether client spans include the requested keys. Default: false, so no key appears in traces. */
  readonly keys?: boolean | undefined;
  /**
   * Starts a span. Returns undefined if the trace is not sampled, so there is nothing to record or propagate.
   */
  start(name: string, options: SpanOptions): Span | undefined;
}

export const TRACEPARENT = 'traceparent';
export const TRACESTATE = 'tracestate';

const TRACEPARENT_PATTERN =
  /^([0-9a-f]{2})-([0-9a-f]{32})-([0-9a-f]{16})-([0-9a-f]{2})(-[\x21-\x7e]{0,128})?$/;
/** Version 00 allows no trailing fields. Later versions may add some. */
const FIRST_VERSION = '00';
const ALL_ZEROS = /^0+$/;
const SAMPLED = 1;
/**
 * The `tracestate` length that receivers must propagate. A longer one is dropped, as the specification
 * allows.
 */
const MAX_STATE_LENGTH = 512;
const TRACESTATE_PATTERN = /^[\x20-\x7e]+$/;

/**
 * Parses the W3C Trace Context of a request: `traceparent` (`00-TRACE-SPAN-FLAGS`) and the vendor-specific
 * `tracestate` list. Returns undefined if it is absent, malformed or not sampled: the request is then served
 * without tracing.
 */
export function sampledContext(
  traceparent: string | undefined,
  tracestate?: string | undefined,
): TraceContext | undefined {
  if (traceparent === undefined) return undefined;
  const [, version, trace = '', span = '', flags = '', more] =
    TRACEPARENT_PATTERN.exec(traceparent.trim()) ?? [];
  if (version === FIRST_VERSION && more !== undefined) return undefined;
  if (version === undefined || version === 'ff' || ALL_ZEROS.test(trace) || ALL_ZEROS.test(span))
    return undefined;
  if ((Number.parseInt(flags, 16) & SAMPLED) === 0) return undefined;
  const state = tracestate?.trim();
  const isStateValid =
    state !== undefined && state.length <= MAX_STATE_LENGTH && TRACESTATE_PATTERN.test(state);
  return { traceparent: `00-${trace}-${span}-${flags}`, tracestate: isStateValid ? state : undefined };
}
